// Package config reads what a pgregent daemon is told: Patroni's YAML file and PATRONI_* variables (reference sections
// 4.1 to 4.3). It reports wrong types with key, value and expectation, names unknown keys, and refuses settings that
// change safety and are not supported.
//
// It contacts nothing and checks nothing about the machine: whether a port is free or a program exists is found out by
// who uses it.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/callbacks/dns"
	"github.com/pgregent/pgregent/callbacks/pgbouncer"
	"github.com/pgregent/pgregent/callbacks/vip"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local"
)

// Config is the whole local configuration.
type Config struct {
	Name, Scope, Namespace string
	RestAPI                RestAPI
	Ctl                    Ctl
	PostgreSQL             local.Config
	ProxyAddress           string
	Scripts                Scripts
	Local                  postgres.Settings
	Tags                   cluster.Tags
	Bootstrap              map[string]any // bootstrap.dcs
	HasBootstrap           bool
	GuardProgram           string
	Fence                  Fence
	VIP                    []vip.Options
	Poolers                *pgbouncer.Poolers // nil: there are none
	DNS                    []dns.Options
	Log                    Log
	ForbidDCSCommands      bool

	tree    Section
	remarks []string // of build

	weaknesses []weakness
}

// Log is what of the section log has an effect.
type Log struct {
	Level slog.Level
	JSON  bool
	Dir   string // a folder; empty: standard error
}

// Ctl is how other members and tools are contacted.
type Ctl struct {
	Insecure                  bool
	CACert, CertFile, KeyFile string
	KeyPassword               string
	Username, Password        string
	// RequireTLS reports whether the members serve TLS, so that the password must not be sent over plain HTTP.
	RequireTLS bool
}

// Section returns a mapping of the merged tree, for the store backends: "etcd3".
func (c *Config) Section(name string) map[string]any {
	m, _ := c.tree[name].(map[string]any)
	return m
}

// Stores are the sections that can name the store.
func Stores() []string { return []string{"etcd3", "consul", "zookeeper", "exhibitor", "kubernetes"} }

// Store is the section that names the store; empty when there is none.
func (c *Config) Store() string {
	if found := c.stores(); len(found) > 0 {
		return found[0]
	}
	return ""
}

func (c *Config) stores() []string {
	return slices.DeleteFunc(Stores(), func(s string) bool { return len(c.Section(s)) == 0 })
}

// checkStore asks for one store. Two are refused: nobody could tell which of them decides.
func (c *Config) checkStore() error {
	switch found := c.stores(); len(found) {
	case 0:
		return fmt.Errorf("no store is configured: one of the sections %s is needed", strings.Join(Stores(), ", "))
	case 1:
		return nil
	default:
		return fmt.Errorf("more than one store is configured: %s; keep one", strings.Join(found, ", "))
	}
}

// Load reads a file (or a folder of *.yml and *.yaml files, merged in sorted order) and lays the environment over it.
// Warnings name what is ignored. The error names every setting that is wrong, one line each.
//
// What cannot be used below bootstrap.dcs is no error: it counts for a new cluster alone, which the node does not
// create then.
func Load(path string, environ []string) (c *Config, warnings []string, err error) {
	return readFile(path, nil, environ, false)
}

// Validate is Load for somebody who asks what is wrong with a file: bootstrap.dcs is checked, too. text is what the
// file holds; nil: that is still to be read.
func Validate(path string, text []byte, environ []string) (c *Config, warnings []string, err error) {
	return readFile(path, text, environ, true)
}

func readFile(path string, text []byte, environ []string, all bool) (c *Config, warnings []string, err error) {
	tree, warnings, errs := gather(path, text, environ)
	errs = append(errs, readSecretFiles(tree, false)...)
	if len(errs) == 0 {
		c, errs = build(tree)
		errs = append(errs, refuse(tree)...)
		warnings = slices.Concat(warnings, c.peerWarnings(), c.Tags.Warnings(), c.remarks)
		c.weaknesses = c.findWeaknesses(path)
	}
	if all {
		d := cluster.ParseDynamic((&reader{Section: tree}).table("bootstrap.dcs"))
		for _, w := range d.Warnings {
			warnings = append(warnings, "bootstrap.dcs."+w)
		}
		for _, f := range d.Unusable {
			errs = append(errs, errors.New("bootstrap.dcs."+f.Text))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, warnings, err
	}
	return c, warnings, nil
}

// gather reads file and environment into one tree, and checks names and types. text is as in Validate.
func gather(path string, text []byte, environ []string) (tree map[string]any, warnings []string, errs []error) {
	tree = map[string]any{}
	var err error
	if text != nil {
		tree, warnings, err = parseTree(path, text)
	} else if path != "" {
		tree, warnings, err = readTree(path)
	} else if doc := Lookup(environ, "PATRONI_CONFIGURATION"); doc != "" {
		tree, warnings, err = parseTree("PATRONI_CONFIGURATION", []byte(doc))
		environ = nil // reference section 4.1: a whole document is not overridden
	}
	if err != nil {
		return nil, nil, []error{err}
	}
	env, more, errs := environment(environ)
	merge(tree, env)
	raiseName(tree)
	bracket(tree)
	w, e := check(tree)
	return tree, slices.Concat(warnings, more, w), append(errs, e...)
}

// raiseName puts the member's name where it belongs. Spilo's files have it below postgresql, where Patroni looks, too.
func raiseName(tree map[string]any) {
	if section, _ := tree["postgresql"].(map[string]any); section["name"] != nil {
		if tree["name"] == nil {
			tree["name"] = section["name"]
		}
		delete(section, "name")
	}
}

// bracket writes addresses as everybody but Patroni has them: it takes an IPv6 address with a port without brackets.
func bracket(tree map[string]any) {
	for _, name := range []string{"postgresql", "restapi"} {
		section, _ := tree[name].(map[string]any)
		for _, setting := range []string{"listen", "connect_address", "proxy_address"} {
			text, _ := section[setting].(string)
			if i := strings.LastIndexByte(text, ':'); i > 0 && net.ParseIP(text[:i]) != nil {
				section[setting] = net.JoinHostPort(text[:i], text[i+1:])
			}
		}
	}
}

// Lookup is a variable of an environment; empty: it is not there.
func Lookup(environ []string, name string) string {
	for _, kv := range environ {
		if v, ok := strings.CutPrefix(kv, name+"="); ok {
			return v
		}
	}
	return ""
}

// configFiles returns the files of the configuration at path, a file or a directory, in the order they are merged.
func configFiles(path string) []string {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}
	}
	var files []string
	for _, pattern := range []string{"*.yml", "*.yaml"} {
		found, _ := filepath.Glob(filepath.Join(path, pattern))
		files = append(files, found...)
	}
	slices.Sort(files)
	return files
}

func readTree(path string) (tree map[string]any, warnings []string, err error) {
	tree = map[string]any{}
	for _, f := range configFiles(path) {
		b, err := os.ReadFile(f)
		if err != nil {
			return nil, nil, fmt.Errorf("the configuration cannot be read: %w", err)
		}
		t, w, err := parseTree(f, b)
		if err != nil {
			return nil, nil, err
		}
		merge(tree, t)
		warnings = append(warnings, w...)
	}
	return tree, warnings, nil
}

// build makes the typed configuration out of a tree whose types are right.
func build(tree map[string]any) (*Config, []error) {
	r := &reader{Section: tree}
	c := &Config{
		Name: r.need("name"), Scope: r.need("scope"), Namespace: r.Text("namespace"), tree: tree,
		Ctl: Ctl{
			Insecure: r.Bool("ctl.insecure"), CACert: r.Text("ctl.cacert"), CertFile: r.Text("ctl.certfile"),
			KeyFile:     r.Text("ctl.keyfile"),
			KeyPassword: r.Text("ctl.keyfile_password"), Username: r.Text("ctl.authentication.username"),
			Password: r.Text("ctl.authentication.password"),
		},
		Tags: cluster.Tags(r.table("tags")), ProxyAddress: r.Text("postgresql.proxy_address"),
		Bootstrap: r.table("bootstrap.dcs"), HasBootstrap: r.table("bootstrap") != nil,
		GuardProgram: r.Text("pgregent.guard"), Log: Log{Level: level(r.Text("log.level")),
			JSON: r.Text("log.type") == "json", Dir: r.Text("log.dir")},
	}
	switch {
	case c.Namespace != "":
	case c.Store() == "kubernetes":
		c.Namespace = cmp.Or(r.Text("kubernetes.namespace"), "default")
	default:
		c.Namespace = "service"
	}
	c.RestAPI = restAPI(r)
	if c.Ctl.Username == "" {
		c.Ctl.Username, c.Ctl.Password = c.RestAPI.Username, c.RestAPI.Password
	}
	if c.Ctl.CACert == "" {
		c.Ctl.CACert = c.RestAPI.CAFile
	}
	c.Ctl.RequireTLS = c.RestAPI.CertFile != ""
	if c.RestAPI.Listen == "" { // a file for tools only
		c.Ctl.RequireTLS = c.Ctl.RequireTLS || c.Ctl.CACert != "" || c.Ctl.CertFile != ""
	}
	c.ForbidDCSCommands = r.Bool("pgregent.forbid_dcs_commands")
	r.errs = append(r.errs, c.checkPeers()) // nil is none
	c.PostgreSQL = buildPostgreSQL(r)
	c.PostgreSQL.Name, c.PostgreSQL.Scope = c.Name, c.Scope
	c.Local = postgres.Settings{
		Parameters: r.texts("postgresql.parameters"), HBA: r.List("postgresql.pg_hba"),
		Ident:        r.List("postgresql.pg_ident"),
		RecoveryConf: r.texts("postgresql.recovery_conf"), UseSlots: true,
		UseRewind: r.Bool("postgresql.use_pg_rewind"),
		NoRewind:  r.Refused("postgresql.use_pg_rewind"),
		Roles:     roles(r),
		Methods:   replicaMethods(r),
	}
	r.address("restapi.listen", c.RestAPI.Listen)
	r.address("restapi.connect_address", c.RestAPI.Connect)
	c.Fence = buildFence(r)
	c.VIP = virtualAddresses(r)
	c.Poolers = poolers(r)
	c.DNS = dnsNames(r)
	c.Scripts = buildScripts(r)
	c.PostgreSQL.PostBootstrapTimeout = r.seconds("pgregent.timeouts.post_bootstrap", postBootstrapTimeout)
	warnIgnored(r)
	c.remarks = r.remarks
	return c, append(r.errs, c.checkStore())
}

// address looks at what was read; nothing at all is not looked at.
func (r *reader) address(path, addr string) {
	if addr == "" {
		return
	}
	_, port, err := net.SplitHostPort(addr)
	if err == nil {
		if p, perr := strconv.Atoi(port); perr != nil || p < 1 || p > 65535 {
			err = fmt.Errorf("the port %q is not a number from 1 to 65535", port)
		}
	}
	if err != nil {
		r.wrong("%s is %q, expected host:port: %w", path, addr, err)
	}
}

func level(s string) slog.Level {
	switch strings.ToUpper(s) {
	case "DEBUG":
		return slog.LevelDebug
	case "WARN", "WARNING":
		return slog.LevelWarn
	case "ERROR", "FATAL", "CRITICAL":
		return slog.LevelError
	}
	return slog.LevelInfo
}

// refuse lists the settings that change safety and are not supported. Who set one relies on it, so none is ignored.
func refuse(tree map[string]any) []error {
	r := &reader{Section: tree}
	no := func(path, why string) { r.wrong("%s is not supported: %s", path, why) }
	if r.at("citus") != nil {
		no("citus", "this version runs no Citus clusters; remove the section or keep this cluster on Patroni")
	}
	for _, s := range []string{"raft", "etcd"} {
		if r.at(s) != nil {
			no(s, "this version supports the stores "+strings.Join(Stores(), ", ")+" only")
		}
	}
	for _, w := range cluster.ParseDynamic(r.table("bootstrap.dcs")).Unsupported {
		r.wrong("bootstrap.dcs: %s", w)
	}
	return r.errs
}
