package ctl

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/lifecycle"
	"github.com/pgregent/pgregent/internal/atomicfile"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/join"
	"github.com/pgregent/pgregent/internal/pki"
)

// caStepTimeout is how long the member's servers may take to put changed files into effect.
const caStepTimeout = time.Minute

var errNoPKI = errors.New("the configuration has no pki section; this command is for a cluster that pgregent init created")

// caStep is a step in the replacement of the CA. Progress is not recorded anywhere: a TLS handshake shows it. See
// docs/decisions/2026-12-26-cluster-ca.md.
type caStep struct {
	name, short, next string
	apply             func(pki.Dir, pki.Replacement) error
	// isDone reports whether the step is in effect on a server.
	isDone func(server tlsServer, ca *x509.Certificate) bool
}

var caSteps = []caStep{
	{
		name: "trust", short: "Step 1: make the member on this machine trust the new CA as well",
		next:  "when all members and clients do, run pgregent ca switch",
		apply: pki.Dir.Trust, isDone: tlsServer.accepts,
	},
	{
		name: "switch", short: "Step 2: give the member on this machine its new key and certificate",
		next:  "when all members have switched, run pgregent ca retire",
		apply: pki.Dir.Switch, isDone: tlsServer.isCertifiedBy,
	},
	{
		name: "retire", short: "Step 3: make the member on this machine reject the old CA",
		next:  "delete the file; when all members are done, take a new backup with pgregent dcs backup",
		apply: pki.Dir.Retire, isDone: tlsServer.acceptsOnly,
	},
}

// caCommand returns the command that groups the steps of replacing the CA. patronictl has no equivalent.
func (a *app) caCommand() *cobra.Command {
	commands := []*cobra.Command{a.withOutcome(&cobra.Command{
		Use:   "create DIRECTORY",
		Short: "Create a new CA, and one file for each member with which it moves to that CA",
		Long: `Create a new certificate authority (CA), and write one file for each member and witness into a new directory. This
changes nothing in the cluster. Copy each file to its machine, and keep the files secret.

Then run pgregent ca trust on every machine, one at a time, then ca switch, and then ca retire. All members must be
running. Each step can be repeated, and refuses to run before all members have completed the previous one.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return a.forEachCluster(c.Context(), nil, func(s *session) error { return s.createCA(c.Context(), args[0]) })
		},
	})}
	for i, step := range caSteps {
		commands = append(commands, a.withOutcome(&cobra.Command{
			Use: step.name + " FILE", Short: step.short, Args: cobra.ExactArgs(1),
			RunE: func(c *cobra.Command, args []string) error {
				return a.runCAStep(c.Context(), step, caSteps[:i], args[0])
			},
		}))
	}
	c := commandGroup("ca", "Replace the cluster's certificate authority and all certificates", commands...)
	c.Hidden = a.patronictlMode
	return c
}

func (s *session) createCA(ctx context.Context, dir string) error {
	if s.config.PKI.Dir == "" {
		return errNoPKI
	}
	if s.app.dcsURL != "" {
		return errNotLocal
	}
	if s.config.IsWitness() {
		return errors.New("a witness must not have the CA's key; run this command on a data member")
	}
	servers, err := s.awaitServers(ctx)
	if err != nil {
		return err
	}
	var members []pki.Identity
	for _, server := range servers {
		id, err := pki.IdentityOf(server.certificate)
		if err != nil || id.Name != server.member || join.CheckName("", id.Name) != nil {
			return fmt.Errorf("%v has the certificate of %q, expected its own", server, server.certificate.Subject)
		}
		members = append(members, id)
	}
	replacements, err := pki.NewReplacements(s.config.Scope, members, s.config.PKI.CertificateLifetime)
	if err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("%w; name a new directory", err)
	}
	for _, id := range slices.CompactFunc(members, func(a, b pki.Identity) bool { return a.Name == b.Name }) {
		text, err := json.Marshal(replacements[id.Name])
		if err != nil {
			return err
		}
		file := filepath.Join(dir, id.Name+".json")
		if err := atomicfile.Write(file, text, 0o600); err != nil {
			return err
		}
		s.app.printLine("Wrote %s", file)
	}
	s.app.printOutcome("Success: copy each file to its machine, keep them secret, and run pgregent ca trust there")
	return nil
}

// runCAStep applies a step to the member on this machine, if all members have completed the earlier ones.
func (a *app) runCAStep(ctx context.Context, step caStep, earlier []caStep, file string) error {
	if a.configFile() == "" || a.dcsURL != "" {
		return errNotLocal
	}
	c, err := config.LoadWithoutSecrets(a.configFile(), a.Environ, a.CustomSections...)
	if err != nil {
		return err
	}
	if c.PKI.Dir == "" {
		return errNoPKI
	}
	dir := pki.Dir(c.PKI.Dir)
	r, ca, err := readReplacement(dir, file)
	if err != nil {
		return fmt.Errorf("cannot use %s: %w; expected this member's file from pgregent ca create", file, err)
	}
	if dir.HasKeyOf(r) { // After an interrupted switch, the member cannot connect to anything.
		if err := lifecycle.AsOwner(c.PKI.Dir, func() error { return dir.Switch(r) }); err != nil {
			return err
		}
	}
	if c.Embedded != nil && !embedded.Supervised(*c.Embedded) { // nothing would restart its etcd
		return fmt.Errorf("the agent of %s is not running; start it first", c.Name)
	}
	// The first step needs no check. A member that has missed it could not even verify those that have switched.
	if len(earlier) > 0 {
		err := a.forEachCluster(ctx, nil, func(s *session) error { return s.checkCASteps(ctx, earlier, ca) })
		if err != nil {
			return fmt.Errorf("cannot run ca %s: %w", step.name, err)
		}
	}
	if err := lifecycle.AsOwner(c.PKI.Dir, func() error { return step.apply(dir, r) }); err != nil {
		return err
	}
	// The new session uses the new files.
	if err := a.forEachCluster(ctx, nil, func(s *session) error { return s.activateCAStep(ctx, step, ca) }); err != nil {
		return fmt.Errorf("the files have changed, but are not in effect yet; repeat the command: %w", err)
	}
	a.printOutcome("Success: %s has completed ca %s; %s", c.Name, step.name, step.next)
	return nil
}

func readReplacement(dir pki.Dir, file string) (r pki.Replacement, ca *x509.Certificate, err error) {
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err == nil {
		ca, err = dir.CheckReplacement(r)
	}
	return r, ca, err
}

// checkCASteps returns an error unless all members are running and have completed the steps.
func (s *session) checkCASteps(ctx context.Context, steps []caStep, ca *x509.Certificate) error {
	servers, err := s.awaitServers(ctx)
	if err != nil {
		return err
	}
	for _, step := range steps {
		for _, server := range servers {
			if !step.isDone(server, ca) {
				return fmt.Errorf("%s has not completed pgregent ca %s; run it there, with its file from the same directory",
					server.member, step.name)
			}
		}
	}
	return nil
}

// activateCAStep makes the servers of the member on this machine load the files, and waits until they have.
func (s *session) activateCAStep(ctx context.Context, step caStep, ca *x509.Certificate) error {
	c := s.config
	if self := (cluster.Member{Name: c.Name, APIURL: c.RestAPI.URL()}); !c.IsWitness() && isListening(ctx, self.APIURL) {
		code, text, err := s.callMember(ctx, self, http.MethodPost, "/reload", nil, memberTimeout)
		if err != nil {
			return err
		}
		if code != http.StatusAccepted {
			return fmt.Errorf("reload %s: status %d: %s", c.Name, code, text)
		}
	}
	restarted := false
	return retry(ctx, caStepTimeout, func() error {
		servers, err := s.inspectServers(ctx)
		if err != nil {
			return err
		}
		for _, server := range servers {
			if server.member != c.Name || step.isDone(server, ca) {
				continue
			}
			// etcd reads its CAs only when it starts. All other voters are healthy, and the agent restarts it.
			if server.service == join.EtcdClient && !restarted {
				restarted = true
				s.app.printLine("Restarting the embedded etcd of %s", c.Name)
				err = embedded.Stop(ctx, *c.Embedded)
			}
			return errors.Join(fmt.Errorf("%v has not loaded them", server), err)
		}
		return nil
	})
}
