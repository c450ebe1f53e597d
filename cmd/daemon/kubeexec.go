package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// execPlugin is the exec section of a kubeconfig user: a program, such as "aws eks get-token", that prints a token.
// The protocol is too small to justify a dependency on client-go.
type execPlugin struct {
	APIVersion string `yaml:"apiVersion"`
	Command    string
	Args       []string
	Env        []struct{ Name, Value string }
}

const (
	execPluginTimeout = time.Minute
	// maxTokenAge limits how long a token is reused, so that one that was revoked is eventually replaced.
	maxTokenAge = 10 * time.Minute
)

// tokenSource returns a function that runs the plugin and caches its token for half of the token's lifetime. dir is
// the directory of the kubeconfig file.
func (p execPlugin) tokenSource(dir string) func(context.Context) (string, error) {
	type result struct {
		token     string
		err       error
		refreshAt time.Time
	}
	cache := make(chan result, 1) // empty while the plugin runs
	cache <- result{}
	return func(ctx context.Context) (string, error) {
		var r result
		select {
		case r = <-cache:
		case <-ctx.Done():
			return "", ctx.Err()
		}
		if time.Now().Before(r.refreshAt) {
			cache <- r
			return r.token, nil
		}
		// A plugin can take longer than one request may. It keeps running, so that the next request has a token.
		done := make(chan result, 1)
		go func() {
			token, lifetime, err := p.run(dir)
			fresh := result{token, err, time.Now().Add(min(lifetime/2, maxTokenAge))}
			cache <- fresh
			done <- fresh
		}()
		select {
		case r = <-done:
			return r.token, r.err
		case <-ctx.Done():
			return "", fmt.Errorf("wait for the credential plugin %s: %w", p.Command, ctx.Err())
		}
	}
}

// run runs the plugin once, and returns its token and how long that is valid.
func (p execPlugin) run(dir string) (token string, lifetime time.Duration, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), execPluginTimeout)
	defer cancel()
	command := p.Command
	if strings.Contains(command, "/") && !filepath.IsAbs(command) {
		command = filepath.Join(dir, command)
	}
	cmd := exec.CommandContext(ctx, command, p.Args...)
	cmd.WaitDelay = time.Second
	cmd.Env = append(os.Environ(), fmt.Sprintf(
		`KUBERNETES_EXEC_INFO={"apiVersion":%q,"kind":"ExecCredential","spec":{"interactive":false}}`, p.APIVersion))
	for _, v := range p.Env {
		cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", 0, fmt.Errorf("credential plugin %s: %w: %s", p.Command, err, bytes.TrimSpace(stderr.Bytes()))
	}
	var credential struct {
		Status struct {
			Token               string
			ExpirationTimestamp time.Time
		}
	}
	if json.Unmarshal(out, &credential) != nil || credential.Status.Token == "" {
		return "", 0, fmt.Errorf("credential plugin %s returned no token; for a client certificate, "+
			"set client-certificate and client-key in the kubeconfig file instead", p.Command)
	}
	lifetime = 2 * maxTokenAge
	if expires := credential.Status.ExpirationTimestamp; !expires.IsZero() {
		lifetime = time.Until(expires)
	}
	return credential.Status.Token, lifetime, nil
}
