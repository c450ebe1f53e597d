package ctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/admin/embeddeddcs"
	"github.com/pgregent/pgregent/internal/configfile"
)

// This file supports the commands that act on the member on this machine.

// errExternalDCS is the error of a command that needs the embedded DCS.
var errExternalDCS = errors.New("the configuration file has no " + configfile.EmbeddedSection + " section; this command is for the embedded DCS")

var errNotLocal = errors.New("this command acts on the member on this machine; name its configuration file with -c, and do not use --dcs-url")

// openMember returns the member that the configuration describes.
func (a *app) openMember() (m *embeddeddcs.Member, err error) {
	err = a.readConfigFile(func(file string) (err error) {
		m, err = embeddeddcs.Open(file, admin.LoadOptions{
			Backends: config.Backends(a.CustomSections, a.OpenDCS),
			Environ:  append([]string{}, a.Environ...), // never nil, which would select the process's environment
			DCSURL:   a.dcsURL,
			Insecure: a.insecure,
		})
		return err
	})
	return m, err
}

// localMember is like openMember, but requires the member's own configuration file.
func (a *app) localMember() (*embeddeddcs.Member, error) {
	if a.configFile() == "" || a.dcsURL != "" {
		return nil, errNotLocal
	}
	m, err := a.openMember()
	if err == nil && m.Name() == "" {
		return nil, errNotLocal
	}
	return m, err
}

// printMessage prints the progress of an operation on the local member.
func (a *app) printMessage(p admin.Progress) { a.printLine("%s", p.Message) }

// confirmWarnings shows the warnings of a plan, if it has any, and returns an error with the text otherwise unless the
// answer to the question is yes.
func (a *app) confirmWarnings(plan admin.Plan, question, otherwise string) error {
	if len(plan.Warnings) == 0 {
		return nil
	}
	return a.confirmOrAbort(strings.Join(plan.Warnings, "\n")+"\n"+question, otherwise)
}

// localSession returns a session for the member on this machine. It does not connect to the DCS.
func (a *app) localSession() (*session, error) {
	s, err := a.newSession("")
	if err == nil && (s.config.Name == "" || a.configFile() == "" || a.dcsURL != "") {
		err = errNotLocal
	}
	return s, err
}

// isListening reports whether the host and port of a URL accept a connection. Unlike a request, this also detects a
// process that is stalled or waits for a quorum.
func isListening(ctx context.Context, address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	conn, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// retry calls f until it returns nil. After the timeout it returns the last error.
func retry(ctx context.Context, timeout time.Duration, f func() error) error {
	expired := time.After(timeout)
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
			return fmt.Errorf("timed out after %v: %w", timeout, err)
		case <-time.After(250 * time.Millisecond):
		}
	}
}
