package setup

import (
	"cmp"
	"context"
	"crypto"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/pg/defaults"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/postgres/local"
)

// JoinOptions are the command-line options of join.
type JoinOptions struct {
	Options
	// Token is unset with a JoinSecret.
	Token join.Token
	// Server is the host:port of a data member's REST API. With a Token, it may be empty.
	Server  string
	Witness bool
	// SkipBackupCheck lets a data member join although it cannot use the backup repository.
	SkipBackupCheck bool
}

// Join adds a member to the cluster that the token names and starts it. If the member runs in the foreground, Join
// replaces the process and returns only on error.
func Join(ctx context.Context, env Env, o JoinOptions) error {
	m, err := newMachine(env, o.Options)
	if err != nil {
		return err
	}
	if err := m.reviewEarlierJoin(ctx, o); err != nil {
		return err
	}
	c, err := m.ensureConfigured(func() error { return m.configureNewMember(ctx, o) })
	if err != nil {
		return err
	}
	if !m.result.Changed {
		m.noteIf(c.IsWitness() != o.Witness, fmt.Sprint("--witness=", o.Witness), rejoinRemedy)
		m.compareMemberOptions(ctx, c, o.Options)
	}
	return m.start(ctx, c, announceJoin)
}

// reviewEarlierJoin checks that an existing configuration file belongs to the token's cluster. If that member has been removed,
// it makes room for a new one.
func (m *machine) reviewEarlierJoin(ctx context.Context, o JoinOptions) error {
	if configured, err := m.isConfigured(); !configured {
		return err
	}
	c, err := m.loadConfigWithoutSecrets()
	if err != nil {
		return err
	}
	cas, err := pki.Dir(c.PKI.Dir).LoadCACertificates()
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s belongs to a member whose files are missing (%w); mount its disk, or if that is lost, run `pgregent member "+
			"remove %s` on another member, delete the configuration file, and repeat this command", m.configFile, err, c.Name)
	}
	if err != nil {
		return err
	}
	if o.JoinSecret == nil && !slices.ContainsFunc(cas, o.Token.MatchesCA) {
		return m.otherAuthorityError()
	}
	if removed, err := m.wasRemoved(ctx, c, cas, o); !removed {
		return err
	}
	return m.preserveRemovedMember(c)
}

func (m *machine) otherAuthorityError() error {
	return fmt.Errorf("%s belongs to a member with another certificate authority than the token; for another "+
		"cluster, choose another --name; if the member has missed a replacement of the authority, move that file and "+
		"the directories %s* away", m.configFile, m.etcdDir())
}

func (m *machine) configureNewMember(ctx context.Context, o JoinOptions) error {
	if o.JoinSecret != nil {
		m.printf("Waiting up to %v for the first member at %s.", join.SecretWait, o.Server)
	}
	client, err := o.connect(ctx)
	if err != nil {
		return err
	}
	self, cl, err := m.checkCandidate(ctx, client, o)
	if err != nil {
		return err
	}
	inheritProxyPorts(self, cl)
	if err := join.CheckPortsAvailable(self, append(self.Services(cl.HasEmbeddedDCS()), self.ProxyServices()...)); err != nil {
		return err
	}
	var pg defaults.Installation
	if !o.Witness {
		if pg, err = m.findPostgreSQL(ctx, cl.Major); err != nil {
			return err
		}
		if err := m.checkDataDir(cl); err != nil {
			return err
		}
	}
	if cl.Repository != nil && !o.SkipBackupCheck {
		if err := m.checkRepositoryForJoin(ctx, *cl.Repository, pg.Major); err != nil {
			return err
		}
	}
	if cl.HasEmbeddedDCS() {
		err = m.checkEmbeddedDCSCanStart()
	} else {
		_, err = m.readExternalDCS(ctx, cl)
	}
	if err != nil {
		return err
	}
	file, err := m.newConfigFile(self, cl, pg)
	if err != nil {
		return err
	}
	key, err := pki.GenerateKey()
	if err != nil {
		return err
	}
	credentials, err := client.RequestAdmission(ctx, self, cl, key.Public())
	if err != nil {
		return err
	}

	m.printf("Joining cluster %s as %s at %s.", cl.Scope, self.Name, self.Advertise)
	var seeds []string
	for _, host := range file.etcdHosts() {
		seeds = append(seeds, embedded.URL(host))
	}
	return m.installMemberFiles(file,
		func(dir pki.Dir) error {
			if err := protected.Import(file.StateDir, cl.Scope, credentials.ProtectedSettings); err != nil {
				return err
			}
			return saveCredentials(dir, key, credentials, o.Witness)
		},
		func(e embedded.Config) error { return embedded.PrepareJoin(e, seeds) }, nil)
}

// connect finds and verifies the cluster that the token or the secret belongs to.
func (o JoinOptions) connect(ctx context.Context) (*join.Client, error) {
	if o.JoinSecret != nil {
		return join.ConnectWithSecret(ctx, o.Server, o.JoinSecret)
	}
	if o.Server != "" {
		o.Token.Servers = []string{o.Server}
	}
	return join.Connect(ctx, o.Token)
}

// checkCandidate asks the cluster whether it would admit this machine. It changes nothing.
func (m *machine) checkCandidate(ctx context.Context, client *join.Client, o JoinOptions) (self join.Candidate, cl join.ClusterInfo, err error) {
	if self, err = m.joinCandidate(ctx, cmp.Or(o.Advertise, client.LocalHost), o.Witness); err != nil {
		return self, cl, err
	}
	cl, err = client.Check(ctx, self)
	return self, cl, err
}

// checkDataDir accepts an empty data directory, or one of the same cluster, which the agent rewinds if necessary.
func (m *machine) checkDataDir(cl join.ClusterInfo) error {
	if empty, err := isEmptyDir(m.dataDir); err != nil || empty {
		return err
	}
	if control, err := local.ReadControl(m.dataDir); err != nil || control.SystemID != cl.SystemID {
		return fmt.Errorf("the data directory %s is not empty and does not belong to cluster %s; move it away, or choose "+
			"another with --data-dir", m.dataDir, cl.Scope)
	}
	return nil
}

func saveCredentials(dir pki.Dir, key crypto.Signer, c join.Credentials, witness bool) (err error) {
	if witness {
		err = dir.SaveCACert([]byte(c.Secrets.CACert))
	} else {
		err = dir.SaveSecrets(c.Secrets)
	}
	if err != nil {
		return err
	}
	if err := dir.SaveKey(key); err != nil {
		return err
	}
	return dir.SaveCertificate([]byte(c.Certificate))
}
