package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/configfile"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/format/limits"
	"github.com/pgregent/pgregent/internal/format/yaml11"
	"github.com/pgregent/pgregent/internal/pg/defaults"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/security/certrules"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/sys/inputfile"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// InitOptions are the command-line options of init.
type InitOptions struct {
	Options
	Cluster string // by default defaults.Cluster, or the name of the restored cluster
	// Adopt is the data directory of a running standalone server that becomes the first member.
	Adopt string
	// KeepTrust and KeepClientCA adopt a server although it trusts local accounts, or has a CA of its own for client certificates.
	KeepTrust, KeepClientCA bool
	// DCSURL, of the form scheme://host:port,host:port, or DCSFile, a YAML file with one section, selects an external
	// DCS.
	DCSURL, DCSFile string
	// AllowAnonymousDCS accepts an external DCS that accepts writes without credentials.
	AllowAnonymousDCS bool
	// SecretsDir is a copy of the pki directory of the cluster that a standby cluster follows. Both then have one CA and the same
	// passwords, so that either can follow the other.
	SecretsDir string
	// Set holds changes to the initial dynamic configuration, each of the form "dotted.path=YAML value".
	Set                 []string
	CertificateLifetime time.Duration
	// Backup enables backups, and Restore restores a cluster instead of creating an empty one. At most one is set.
	Backup  *api.EnableBackupsRequest
	Restore *RestoreOptions
	// OnNewKey hands the key that is generated for Backup to the operator. Nothing is created unless it succeeds.
	OnNewKey func(key string) error
	// HasKeyFile reports that --key-file is given. Backup has no key if that file is missing.
	HasKeyFile bool
}

// Init creates the first member of a new cluster and starts it. If the member runs in the foreground, Init replaces the
// process and returns only on error.
func Init(ctx context.Context, env Env, o InitOptions) error {
	if o.Adopt != "" && o.DataDir != "" {
		return errors.New("--adopt and --data-dir are both set; the adopted data directory stays where it is")
	}
	if o.Adopt != "" && o.Restore != nil {
		return errors.New("--adopt and --restore are both set; remove one")
	}
	if o.SecretsDir != "" && o.Restore != nil {
		return errors.New("--secrets and --restore are both set; remove one")
	}
	given := o.Options
	o.DataDir = cmp.Or(o.Adopt, o.DataDir)
	m, err := newMachine(env, o.Options)
	if err != nil {
		return err
	}
	m.allowsAnonymousDCS = o.AllowAnonymousDCS
	c, err := m.ensureConfigured(func() error { return m.configureFirstMember(ctx, o) })
	if err != nil {
		return err
	}
	if !c.HasBootstrap {
		return fmt.Errorf("%s belongs to a member that joined cluster %s; for a new cluster, choose another --name",
			m.configFile, c.Scope)
	}
	if !m.result.Changed {
		m.compareMemberOptions(ctx, c, given)
		m.compareInitOptions(c, o)
	}
	if o.Adopt != "" {
		if o.NoStart {
			m.printf("The server keeps running. To restart it under pgregent, repeat this command without --no-start.")
			return m.writeResult()
		}
		if err := m.stopStandaloneServer(ctx, c); err != nil {
			return err
		}
	}
	if o.JoinSecret != nil {
		return m.start(ctx, c, announceInitWithSecret)
	}
	return m.start(ctx, c, announceInit)
}

func (m *machine) configureFirstMember(ctx context.Context, o InitOptions) error {
	if o.Advertise == "" {
		return errors.New("--advertise is missing; set it to the IP address or host name at which the other machines " +
			"reach this one")
	}
	self, err := m.joinCandidate(ctx, o.Advertise, false)
	if err != nil {
		return err
	}
	if o.Restore != nil {
		return m.configureRestoredMember(ctx, o, self)
	}
	cl, err := newCluster(o)
	if err != nil {
		return err
	}
	var server *standaloneServer
	if o.Adopt != "" {
		if hasAgentState(m.stateDir()) {
			return fmt.Errorf("%s was left by an earlier member; move it away", m.stateDir())
		}
		if server, err = m.inspectStandaloneServer(ctx); err != nil {
			return err
		}
		defer server.close(ctx)
		if err := server.checkAccess(o); err != nil {
			return err
		}
		cl.Major = server.major
	} else if empty, err := isEmptyDir(m.dataDir); err != nil {
		return err
	} else if !empty {
		return fmt.Errorf("the data directory %s is not empty; use --adopt to take over its server, or move it away", m.dataDir)
	}
	pg, err := m.findPostgreSQL(ctx, cl.Major)
	if err != nil {
		return err
	}
	file, err := m.newConfigFile(self, cl, pg)
	if err != nil {
		return err
	}
	file.Bootstrap = defaults.Dynamic()
	file.Protected = defaultProtectedSettings()
	services := append(self.Services(cl.HasEmbeddedDCS()), self.ProxyServices()...)
	defaults.AddParameters(file.Bootstrap, m.finder().WALCompression(ctx, pg))
	if server != nil {
		server.carryOverSettings(&file, o.PostgreSQLPort)
		if file.Ports[join.PostgreSQL] == server.port {
			services = slices.DeleteFunc(services, func(s join.Service) bool { return s == join.PostgreSQL })
		}
	}
	file.Protected.HBA = adaptHBAToProxy(file.Protected.HBA, file.Cluster.Users[pki.Superuser], self)
	if err := applySetFlags(file.Bootstrap, &file.Protected, o.Set); err != nil {
		return err
	}
	isStandby := dynconfig.Parse(file.Bootstrap).StandbyCluster
	switch {
	case isStandby && o.SecretsDir == "" && !o.NoStart:
		return errors.New("a standby cluster needs the CA and the passwords of the cluster that it follows; copy the pki directory of " +
			"one of its data members to this machine, and name it with --secrets")
	case !isStandby && o.SecretsDir != "":
		return errors.New("--secrets is only for a standby cluster; add --set standby_cluster.host=HOST")
	}
	if server != nil && dynconfig.Parse(file.Bootstrap).CommitHold {
		if err := server.checkCommitHold(ctx); err != nil {
			return err
		}
	}
	if d := dynconfig.Parse(file.Bootstrap); d.CommitHold && d.SynchronousMode != "" {
		if err := fence.CheckCommitHold(); err != nil {
			return fmt.Errorf("commit_hold does not work on this machine: %w; change that, or add `--set commit_hold=false` and "+
				"accept that a failover can lose a commit whose client has canceled it", err)
		}
	}
	if err := join.CheckPortsAvailable(self, services); err != nil {
		return err
	}
	if err := m.checkDCSUnused(ctx, cl, self); err != nil {
		return err
	}
	var finish finishFunc
	if o.Backup != nil {
		if finish, err = m.prepareBackups(ctx, o, &file, pg.Major); err != nil {
			return err
		}
	}

	m.printf("Creating cluster %s with PostgreSQL %d.", cl.Scope, pg.Major)
	if cl.HasEmbeddedDCS() {
		m.printf("Its members elect the leader through a DCS (distributed configuration store): an etcd that pgregent runs.")
	} else {
		m.printf("Its members elect the leader through the external DCS (distributed configuration store).")
	}
	return m.installFirstMember(ctx, file, o.SecretsDir, server, finish)
}

// installFirstMember installs the member's files, with the secrets in secretsDir or else with new ones. adopted may be nil.
func (m *machine) installFirstMember(ctx context.Context, file configFile, secretsDir string, adopted *standaloneServer, finish finishFunc) error {
	secrets, err := pki.NewSecrets(file.Cluster.Scope)
	if secretsDir != "" {
		secrets, err = pki.Dir(secretsDir).LoadSecrets()
	}
	if err != nil {
		return fmt.Errorf("obtain the cluster's secrets: %w", err)
	}
	file.Cluster.SuperuserNeedsCertificate = slices.Contains(file.Protected.HBA, defaults.RemoteSuperuserRule(file.Cluster.Users[pki.Superuser]))
	if b := file.Protected.Backups; b != nil { // The operator has given the key, or has received it.
		b.KeyIsSaved = true
	}
	return m.installMemberFiles(file, func(dir pki.Dir) error {
		if err := protected.Seed(file.StateDir, file.Cluster.Scope, file.Protected); err != nil {
			return err
		}
		if err := dir.Fill(secrets, file.Identity(rand.Text()), file.Cluster.CertificateLifetime); err != nil {
			return err
		}
		if err := join.SaveSecret(dir, m.options.JoinSecret); err != nil || adopted == nil {
			return err
		}
		return adopted.prepareForAdoption(ctx, secrets)
	}, embedded.PrepareBootstrap, finish)
}

// newCluster returns the properties of a new cluster.
func newCluster(o InitOptions) (c join.ClusterInfo, err error) {
	c = join.ClusterInfo{
		Scope:               cmp.Or(o.Cluster, defaults.Cluster),
		Namespace:           "service",
		Users:               map[string]string{pki.Superuser: defaults.Superuser, pki.Replication: defaults.Replicator, pki.Rewind: defaults.Rewinder},
		CertificateLifetime: cmp.Or(o.CertificateLifetime, certrules.DefaultLifetime),
	}
	if err := join.CheckName("--cluster", c.Scope); err != nil {
		return c, err
	}
	if c.CertificateLifetime < certrules.MinLifetime || c.CertificateLifetime > certrules.MaxLifetime {
		return c, fmt.Errorf("--certificate-lifetime is %v, expected %v to %v", c.CertificateLifetime, certrules.MinLifetime,
			certrules.MaxLifetime)
	}
	switch {
	case o.DCSURL != "" && o.DCSFile != "":
		err = errors.New("--dcs and --dcs-file are both set; remove one")
	case o.DCSURL != "":
		c.ExternalDCS, err = parseDCSURL(o.DCSURL)
	case o.DCSFile != "":
		c.ExternalDCS, err = readDCSFile(o.DCSFile)
	}
	return c, err
}

// parseDCSURL returns the configuration section for the value of --dcs.
func parseDCSURL(text string) (map[string]any, error) {
	scheme, addresses, _ := strings.Cut(text, "://")
	hosts := strings.Split(addresses, ",")
	switch {
	case slices.Contains(hosts, "") || strings.ContainsAny(addresses, "/@"):
	case scheme == "etcd3" || scheme == "zookeeper":
		return map[string]any{scheme: map[string]any{"hosts": hosts}}, nil
	case scheme == "consul" && len(hosts) == 1:
		return map[string]any{scheme: map[string]any{"host": hosts[0]}}, nil
	}
	return nil, errors.New("--dcs is invalid, expected etcd3://HOST:PORT,..., zookeeper://HOST:PORT,... or " +
		"consul://HOST:PORT; for TLS or authentication, use --dcs-file")
}

// readDCSFile returns the configuration section in the file that --dcs-file names.
func readDCSFile(name string) (map[string]any, error) {
	text, err := inputfile.Read(name, limits.YAMLSize)
	if err != nil {
		return nil, fmt.Errorf("--dcs-file: %w", err)
	}
	document, _, err := yaml11.Read(text, false)
	if err != nil {
		return nil, fmt.Errorf("--dcs-file: %s: %w", name, err)
	}
	sections, _ := document.(map[string]any)
	if len(sections) != 1 || sections[configfile.EmbeddedSection] != nil || sections["kubernetes"] != nil {
		return nil, fmt.Errorf("--dcs-file: %s must contain exactly one section, such as etcd3, consul or zookeeper", name)
	}
	return sections, nil
}

// checkDCSUnused returns an error unless the DCS can hold the new cluster.
func (m *machine) checkDCSUnused(ctx context.Context, cl join.ClusterInfo, self join.Candidate) error {
	if cl.HasEmbeddedDCS() {
		if err := m.checkEmbeddedDCSCanStart(); err != nil {
			return err
		}
		return checkAddressNotInOtherCluster(ctx, self)
	}
	snap, err := m.readExternalDCS(ctx, cl)
	if err != nil {
		return err
	}
	if _, initialized := snap.Item(cluster.KeyInitialize); initialized || len(cluster.FromSnapshot(snap).Members) > 0 {
		return fmt.Errorf("the DCS already has a cluster named %s; use pgregent join, or choose another name with --cluster",
			cl.Scope)
	}
	if m.allowsAnonymousDCS {
		return nil
	}
	return m.checkDCSRefusesAnonymousWrites(ctx, cl)
}

func defaultProtectedSettings() protected.Settings {
	return protected.Settings{Author: "pgregent init", ChangedAt: time.Now().UTC(), HBA: defaults.HBA(defaults.Superuser, defaults.Replicator)}
}

// applySetFlags applies the values of --set to a dynamic configuration and validates the result. The settings that members
// would not accept from there go to shared.
func applySetFlags(dynamic map[string]any, shared *protected.Settings, settings []string) error {
	before, err := dynconfig.Clone(dynamic)
	if err != nil {
		return err
	}
	for _, setting := range settings {
		path, text, ok := strings.Cut(setting, "=")
		value, _, err := yaml11.Read([]byte(text), false)
		if !ok || err != nil {
			return fmt.Errorf("--set is %q, expected NAME=VALUE, such as synchronous_mode_strict=true", setting)
		}
		if path == protected.CertificateNamesKey {
			if shared.CertificateNames, err = protected.ParseCertificateNames(value); err != nil {
				return fmt.Errorf("--set: %w", err)
			}
			continue
		}
		keys := strings.SplitN(path, ".", 3) // the name of a PostgreSQL parameter may contain a dot
		for _, key := range slices.Backward(keys[1:]) {
			value = map[string]any{key: value}
		}
		dynconfig.ApplyPatch(dynamic, map[string]any{keys[0]: value})
	}
	given, err := protected.Extract(dynamic)
	if err != nil {
		return fmt.Errorf("--set: %w", err)
	}
	if given.HBA != nil {
		shared.HBA = given.HBA
	}
	if given.Ident != nil {
		shared.Ident = given.Ident
	}
	if shared.Parameters == nil {
		shared.Parameters = map[string]string{}
	}
	maps.Copy(shared.Parameters, given.Parameters)
	parsed := dynconfig.Parse(dynamic)
	problems := slices.Clone(parsed.Unsupported)
	for _, invalid := range append(dynconfig.ValidateChange(before, dynamic), pgsettings.InvalidProtectedValues(before, dynamic)...) {
		problems = append(problems, invalid.Text)
	}
	if _, ignored := parsed.WithoutExecutableSettings(nil); len(ignored) > 0 {
		problems = append(problems, strings.Join(ignored, ", ")+" can be set only in the member's configuration file")
	}
	if len(problems) > 0 {
		return fmt.Errorf("--set: %s", strings.Join(problems, "; "))
	}
	return nil
}
