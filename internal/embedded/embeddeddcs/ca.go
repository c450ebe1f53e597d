//go:build linux

package embeddeddcs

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

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// CreateCA begins the replacement of the cluster's CA. It creates a new CA, and writes one file for each member and
// witness into the new directory dir. It changes nothing in the cluster. All members must be running, and this one must
// be a data member.
//
// It returns the files that it has written, even after an error. They are secret. Copy each to its machine, and pass it to
// [Member.ApplyCAStep] there.
func (m *Member) CreateCA(ctx context.Context, dir string) (files []string, err error) {
	identities, err := m.identitiesToCertify(ctx, dir)
	if err != nil {
		return nil, err
	}
	replacements, err := pki.NewCAReplacements(m.Cluster(), identities, m.file.PKI.CertificateLifetime)
	if err != nil {
		return nil, withErrorClass(admin.ErrFailed, err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, newError(admin.ErrInvalid, "%w; name a new directory", err)
	}
	for _, name := range distinctNames(identities) {
		file := caReplacementPath(dir, name)
		text, err := json.Marshal(replacements[name])
		if err == nil {
			err = atomicfile.Write(file, text, 0o600)
		}
		if err != nil {
			return files, withErrorClass(admin.ErrFailed, err)
		}
		files = append(files, file)
	}
	return files, nil
}

// identitiesToCertify checks that a CA can be created in dir. It returns the identity in the certificate of every server,
// sorted by member.
func (m *Member) identitiesToCertify(ctx context.Context, dir string) (identities []pki.Identity, err error) {
	if m.file.PKI.Dir == "" {
		return nil, ErrNoPKI
	}
	if m.file.IsWitness() {
		return nil, newError(admin.ErrRejected, "a witness must not have the CA's key; run this command on a data member")
	}
	if _, err := os.Lstat(dir); err == nil {
		return nil, newError(admin.ErrInvalid, "%s exists; name a new directory", dir)
	}
	servers, err := m.inspectTLSServersWithRetry(ctx)
	if err != nil {
		return nil, err
	}
	for _, server := range servers {
		id, err := pki.IdentityOf(server.certificate)
		isOwn := err == nil && id.Name == server.member
		if !isOwn || join.CheckName("", id.Name) != nil { // The name becomes that of a file.
			return nil, newError(admin.ErrRejected, "%v has the certificate of %q, expected its own", server,
				server.certificate.Subject)
		}
		identities = append(identities, id)
	}
	return identities, nil
}

// distinctNames returns the names in a sorted list of identities, each once.
func distinctNames(identities []pki.Identity) (names []string) {
	for _, id := range identities {
		names = append(names, id.Name)
	}
	return slices.Compact(names)
}

func caReplacementPath(dir, member string) string { return filepath.Join(dir, member+".json") }

// caStepTimeout is how long the member's servers may take to put changed files into effect.
const caStepTimeout = time.Minute

// CAStep is a step in the replacement of the cluster's CA. Every member must complete a step before any begins the next.
type CAStep string

// The steps, in order.
const (
	CATrust  CAStep = "trust"  // trust the new CA as well
	CASwitch CAStep = "switch" // use the new key and certificate
	CARetire CAStep = "retire" // reject the old CA
)

// caStep implements a CAStep. Progress is not recorded anywhere: a TLS handshake shows it. See
// docs/internals/design.md#the-clusters-ca.
type caStep struct {
	name  CAStep
	apply func(pki.Dir, pki.CAReplacement) error
	// isDone reports whether the step is in effect on a server.
	isDone func(server tlsServer, ca *x509.Certificate) bool
}

var caSteps = []caStep{
	{name: CATrust, apply: pki.Dir.TrustNewCA, isDone: tlsServer.acceptsClientCA},
	{name: CASwitch, apply: pki.Dir.SwitchToNewCA, isDone: tlsServer.isCertifiedBy},
	{name: CARetire, apply: pki.Dir.DistrustOldCAs, isDone: tlsServer.acceptsOnlyClientCA},
}

// caChange is a step in the replacement of the CA, together with the member's file from CreateCA.
type caChange struct {
	caStep
	earlier     []caStep
	replacement pki.CAReplacement
	ca          *x509.Certificate // the new one
}

// ApplyCAStep applies a step to the running member, and waits up to a minute until it is in effect. file is the member's
// file from [Member.CreateCA]. The error wraps [admin.ErrRejected] if a member has not completed the earlier steps.
//
// A step may restart the member's etcd, so apply it on one machine at a time. It can be repeated after any error. It
// first completes an interrupted CASwitch in the member's files, even if it then refuses the step.
func (m *Member) ApplyCAStep(ctx context.Context, step CAStep, file string, progress admin.ProgressFunc) error {
	change, err := m.readCAChange(step, file)
	if err != nil {
		return err
	}
	apply := func(f func(pki.Dir, pki.CAReplacement) error) error {
		err := fileowner.RunAsOwner(m.file.PKI.Dir, func() error { return f(m.pkiDir(), change.replacement) })
		return withErrorClass(admin.ErrFailed, err)
	}
	if m.pkiDir().HasBegunSwitchTo(change.replacement) { // After an interrupted switch, the member cannot connect to anything.
		if err := apply(pki.Dir.SwitchToNewCA); err != nil {
			return err
		}
	}
	if err := m.checkEarlierCAStepsDone(ctx, change); err != nil {
		return err
	}
	if err := apply(change.apply); err != nil {
		return err
	}
	if err := m.activateCAChange(ctx, change, progress); err != nil {
		// The cause is not wrapped, because its class may claim that nothing was changed.
		return newError(errors.Join(admin.ErrOutcomeUnknown, ctx.Err()),
			"the files have changed, but are not in effect yet; repeat the command: %s", err.Error())
	}
	return nil
}

func (m *Member) readCAChange(step CAStep, file string) (caChange, error) {
	i := slices.IndexFunc(caSteps, func(s caStep) bool { return s.name == step })
	if i < 0 {
		return caChange{}, newError(admin.ErrInvalid, "the step is %q, expected CATrust, CASwitch or CARetire", step)
	}
	if m.file.PKI.Dir == "" {
		return caChange{}, ErrNoPKI
	}
	change := caChange{caStep: caSteps[i], earlier: caSteps[:i]}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &change.replacement)
	}
	if err == nil {
		change.ca, err = m.pkiDir().CheckReplacement(change.replacement)
	}
	if err != nil {
		return caChange{}, newError(admin.ErrInvalid, "cannot use %s: %w; expected this member's file from pgregent ca create",
			file, err)
	}
	return change, nil
}

// checkEarlierCAStepsDone returns an error unless all members are running and have completed the earlier steps.
func (m *Member) checkEarlierCAStepsDone(ctx context.Context, change caChange) error {
	if m.etcd != nil && !embedded.IsSupervised(*m.etcd) { // Nothing would restart its etcd.
		return newError(admin.ErrRejected, "the agent of %s is not running; start it first", m.Name())
	}
	// The first step needs no check. A member that has missed it could not even verify those that have switched.
	if len(change.earlier) == 0 {
		return nil
	}
	servers, err := m.inspectTLSServersWithRetry(ctx)
	if err != nil {
		return fmt.Errorf("cannot run ca %s: %w", change.name, err)
	}
	for _, step := range change.earlier {
		for _, server := range servers {
			if !step.isDone(server, change.ca) {
				return newError(admin.ErrRejected, "cannot run ca %s: %s has not completed pgregent ca %s; run it there, with "+
					"its file from the same directory", change.name, server.member, step.name)
			}
		}
	}
	return nil
}

// activateCAChange makes the member's servers load the changed files, and waits until they have.
func (m *Member) activateCAChange(ctx context.Context, change caChange, progress admin.ProgressFunc) error {
	c, err := m.connect(ctx) // A new connection uses the changed files.
	if err != nil {
		return err
	}
	defer c.close()
	if m.isAgentListening(ctx) {
		if err := m.reloadAgent(ctx, c); err != nil {
			return fmt.Errorf("reload %s: %w", m.Name(), err)
		}
	}
	restarted := false
	return ops.Retry(ctx, ops.SystemHost{}, caStepTimeout, func() error {
		servers, err := m.inspectTLSServers(ctx, c.state)
		if err != nil {
			return err
		}
		for _, server := range servers {
			if server.member != m.Name() || change.isDone(server, change.ca) {
				continue
			}
			// etcd reads its CAs only when it starts. All other voters are healthy, and the agent restarts it.
			if server.service == join.EtcdClient && !restarted {
				restarted = true
				m.reportProgress(progress, "Restarting the embedded etcd of %s", m.Name())
				err = embedded.StopServer(ctx, *m.etcd)
			}
			return errors.Join(fmt.Errorf("%v has not loaded the changed certificates", server), err)
		}
		return nil
	})
}

// reloadAgent asks the member's agent to read its files again. It uses the address in the configuration file, because the
// member may be missing from the DCS.
func (m *Member) reloadAgent(ctx context.Context, c *clusterConnection) error {
	url, err := api.EndpointURL(m.file.APIURL(), "")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	r, err := c.rest.Send(ctx, http.MethodPost, url+"/reload", nil)
	if err == nil && r.Code != http.StatusAccepted {
		err = fmt.Errorf("POST /reload returned HTTP status %d: %s", r.Code, r.Text)
	}
	return err
}
