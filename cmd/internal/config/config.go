// Package config loads the local configuration of the pgregent daemon from Patroni's YAML file and PATRONI_*
// environment variables. It reports type errors with the key, value and expected type, warns about unknown keys, and
// rejects unsupported settings that affect safety.
//
// It opens no connections and does not check whether a port is free or a program exists. That is left to the component
// that uses the setting.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/callbacks/dns"
	"github.com/pgregent/pgregent/callbacks/pgbouncer"
	"github.com/pgregent/pgregent/callbacks/vip"
	"github.com/pgregent/pgregent/cmd/internal/logging"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local"
)

// Config is the local configuration of a member.
type Config struct {
	Name, Scope, Namespace string
	Site                   string
	RestAPI                RestAPI
	Ctl                    Ctl
	PostgreSQL             local.Config
	ProxyAddress           string
	Scripts                Scripts
	LocalSettings          postgres.Settings
	Tags                   cluster.Tags
	BootstrapDCS           map[string]any // bootstrap.dcs
	HasBootstrap           bool
	GuardProgram           string
	Fence                  Fence
	VIP                    []vip.Options
	Poolers                *pgbouncer.Poolers // nil if none are configured
	DNS                    []dns.Options
	Log                    logging.Config
	ForbidDCSCommands      bool
	Embedded               *embedded.Config // nil with an external DCS
	PKI                    PKI

	tree           Section
	customSections []CustomSection
	warnings       []string // collected by build

	insecureSettings []insecureSetting
}

// Ctl holds the client settings that members and tools use to call the REST API.
type Ctl struct {
	Insecure                  bool
	CACert, CertFile, KeyFile string
	KeyPassword               string
	Username, Password        string
	// RequireTLS reports whether the members serve TLS, so that the password must not be sent over plain HTTP.
	RequireTLS bool
}

// Section returns a top-level section of the merged configuration, such as "etcd3", for use by a DCS backend.
func (c *Config) Section(name string) map[string]any {
	m, _ := c.tree[name].(map[string]any)
	return m
}

// StateDir returns the member's state directory, where its guard can be reached.
func (c *Config) StateDir() string {
	return cmp.Or(c.PostgreSQL.StateDir, strings.TrimRight(c.PostgreSQL.DataDir, "/")+".pgregent")
}

// DCSSectionNames returns the names of the sections that configure a DCS.
func DCSSectionNames() []string {
	return []string{"etcd3", "consul", "zookeeper", "exhibitor", "kubernetes", EmbeddedSection}
}

// DCSSectionName returns the name of the configured DCS section, or "" if there is none.
func (c *Config) DCSSectionName() string {
	if found := c.configuredDCSSections(); len(found) > 0 {
		return found[0]
	}
	return ""
}

func (c *Config) configuredDCSSections() []string {
	builtIn := slices.DeleteFunc(DCSSectionNames(), func(s string) bool { return len(c.Section(s)) == 0 })
	custom := slices.DeleteFunc(customDCSSectionNames(c.customSections), func(s string) bool { return c.Section(s) == nil })
	return append(builtIn, custom...)
}

// checkOneDCS requires exactly one DCS section. With more, it would be unclear which one is authoritative.
func (c *Config) checkOneDCS() error {
	switch found := c.configuredDCSSections(); len(found) {
	case 0:
		if c.tree["etcd"] != nil {
			return errEtcdV2Section
		}
		names := append(DCSSectionNames(), customDCSSectionNames(c.customSections)...)
		return fmt.Errorf("no DCS is configured: add one of the sections %s", strings.Join(names, ", "))
	case 1:
		return nil
	default:
		return fmt.Errorf("more than one DCS is configured: %s; keep only one", strings.Join(found, ", "))
	}
}

// Load reads a file, or a directory of *.yml and *.yaml files merged in sorted order, and applies the environment on
// top. The warnings list ignored settings. The error lists every invalid setting, one per line.
//
// Invalid values under bootstrap.dcs are not errors, because they only matter for a new cluster. The node refuses to
// bootstrap one with them.
func Load(path string, environ []string, custom ...CustomSection) (c *Config, warnings []string, err error) {
	return readFile(path, nil, environ, false, custom)
}

// Validate is like Load but also checks bootstrap.dcs. If text is not nil, it is used as the contents of the file.
func Validate(path string, text []byte, environ []string, custom ...CustomSection) (c *Config, warnings []string, err error) {
	return readFile(path, text, environ, true, custom)
}

// ReadTree returns the file merged with the environment. It checks only types, and does not read secrets from files such
// as password_file. The arguments are those of Validate.
func ReadTree(path string, text []byte, environ []string, custom ...CustomSection) (map[string]any, error) {
	tree, _, errs := loadTree(path, text, environ, custom)
	return tree, errors.Join(errs...)
}

func readFile(path string, text []byte, environ []string, all bool, custom []CustomSection) (c *Config, warnings []string, err error) {
	tree, warnings, errs := loadTree(path, text, environ, custom)
	errs = append(errs, readSecretFiles(tree, false)...)
	if len(errs) == 0 {
		c, errs = buildConfig(tree, custom)
		errs = append(errs, rejectUnsupported(tree)...)
		if c.DCSSectionName() == "" {
			errs = append(errs, checkEtcdV2Variables(environ))
		} else if tree["etcd"] != nil { // without another DCS, checkOneDCS has reported it
			errs = append(errs, errEtcdV2Section)
		}
		warnings = slices.Concat(warnings, c.peerWarnings(), c.Tags.Warnings(), c.warnings)
		c.insecureSettings = c.findInsecureSettings(path)
	}
	if all {
		d := dynconfig.Parse((&reader{Section: tree}).mapping("bootstrap.dcs"))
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

// loadTree merges the file and the environment into one tree and checks names and types. text is as in Validate.
func loadTree(path string, text []byte, environ []string, custom []CustomSection) (tree map[string]any, warnings []string, errs []error) {
	tree = map[string]any{}
	var err error
	if text != nil {
		tree, warnings, err = parseTree(path, text)
	} else if path != "" {
		tree, warnings, err = readTree(path)
	} else if doc := LookupEnv(environ, "PATRONI_CONFIGURATION"); doc != "" {
		tree, warnings, err = parseTree("PATRONI_CONFIGURATION", []byte(doc))
		environ = nil // as in Patroni, other variables do not override a complete document
	}
	if err != nil {
		return nil, nil, []error{err}
	}
	env, more, errs := treeFromEnv(environ)
	mergeTrees(tree, env)
	hoistMemberName(tree)
	bracketIPv6(tree)
	w, e := checkWithCustom(tree, custom)
	return tree, slices.Concat(warnings, more, w), append(errs, e...)
}

// hoistMemberName moves postgresql.name to the top level. Spilo puts the member name there, and Patroni accepts that.
func hoistMemberName(tree map[string]any) {
	if section, _ := tree["postgresql"].(map[string]any); section["name"] != nil {
		if tree["name"] == nil {
			tree["name"] = section["name"]
		}
		delete(section, "name")
	}
}

// bracketIPv6 adds brackets to IPv6 addresses with a port, which Patroni accepts without them.
func bracketIPv6(tree map[string]any) {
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

// LookupEnv returns the value of a variable in environ, or "" if it is not set.
func LookupEnv(environ []string, name string) string {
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
			return nil, nil, fmt.Errorf("read configuration: %w", err)
		}
		t, w, err := parseTree(f, b)
		if err != nil {
			return nil, nil, err
		}
		mergeTrees(tree, t)
		warnings = append(warnings, w...)
	}
	return tree, warnings, nil
}

// buildConfig converts a type-checked tree into a Config.
func buildConfig(tree map[string]any, custom []CustomSection) (*Config, []error) {
	r := &reader{Section: tree}
	c := &Config{
		Name: r.requiredString("name"), Scope: r.requiredString("scope"), Namespace: r.Text("namespace"), tree: tree,
		Site:           r.Text("site"),
		customSections: custom,
		Ctl: Ctl{
			Insecure: r.Bool("ctl.insecure"), CACert: r.Text("ctl.cacert"), CertFile: r.Text("ctl.certfile"),
			KeyFile:     r.Text("ctl.keyfile"),
			KeyPassword: r.Text("ctl.keyfile_password"), Username: r.Text("ctl.authentication.username"),
			Password: r.Text("ctl.authentication.password"),
		},
		Tags: cluster.Tags(r.mapping("tags")), ProxyAddress: r.Text("postgresql.proxy_address"),
		BootstrapDCS: r.mapping("bootstrap.dcs"), HasBootstrap: r.mapping("bootstrap") != nil,
		GuardProgram: r.Text("pgregent.guard"), Log: r.logConfig(),
	}
	switch {
	case c.Namespace != "":
	case c.DCSSectionName() == "kubernetes":
		c.Namespace = cmp.Or(r.Text("kubernetes.namespace"), "default")
	default:
		c.Namespace = "service"
	}
	c.Embedded = buildEmbedded(r, c)
	c.RestAPI = buildRestAPI(r)
	if c.Ctl.Username == "" {
		c.Ctl.Username, c.Ctl.Password = c.RestAPI.Username, c.RestAPI.Password
	}
	if c.Ctl.CACert == "" {
		c.Ctl.CACert = c.RestAPI.CAFile
	}
	c.Ctl.RequireTLS = c.RestAPI.CertFile != ""
	if c.RestAPI.Listen == "" { // a file used only by tools
		c.Ctl.RequireTLS = c.Ctl.RequireTLS || c.Ctl.CACert != "" || c.Ctl.CertFile != ""
	}
	c.ForbidDCSCommands = r.Bool("pgregent.forbid_dcs_commands")
	r.errs = append(r.errs, c.checkPeerAccess()) // errors.Join drops nil errors
	c.PostgreSQL = buildPostgreSQL(r)
	c.PostgreSQL.Name, c.PostgreSQL.Scope = c.Name, c.Scope
	c.LocalSettings = postgres.Settings{
		Parameters: r.stringMap("postgresql.parameters"), HBA: r.List("postgresql.pg_hba"),
		Ident:        r.List("postgresql.pg_ident"),
		RecoveryConf: r.stringMap("postgresql.recovery_conf"), UseSlots: true,
		UseRewind: r.Bool("postgresql.use_pg_rewind"),
		NoRewind:  r.IsFalse("postgresql.use_pg_rewind"),
		Roles:     buildRoleSettings(r),
		Methods:   replicaMethods(r),
		RewindInPlace: r.IsFalse("postgresql.remove_data_directory_on_rewind_failure") ||
			r.IsFalse("postgresql.remove_data_directory_on_diverged_timelines"),
	}
	r.checkAddress("restapi.listen", c.RestAPI.Listen)
	r.checkAddress("restapi.connect_address", c.RestAPI.ConnectAddress)
	c.PKI = buildPKI(r)
	c.PostgreSQL.HideReceiverIdentity = c.PKI.Dir != ""
	c.Fence = buildFence(r)
	c.VIP = buildVIPs(r)
	c.Poolers = buildPoolers(r)
	c.DNS = buildDNS(r)
	c.Scripts = buildScripts(r)
	c.PostgreSQL.PostBootstrapTimeout = r.seconds("pgregent.timeouts.post_bootstrap", postBootstrapTimeout)
	warnIgnored(r)
	c.warnings = r.warnings
	return c, append(r.errs, c.checkOneDCS())
}

// checkAddress records an error unless addr is empty or a valid host:port.
func (r *reader) checkAddress(path, addr string) {
	if addr == "" {
		return
	}
	_, port, err := net.SplitHostPort(addr)
	if err == nil {
		if p, perr := strconv.Atoi(port); perr != nil || p < 1 || p > 65535 {
			err = fmt.Errorf("invalid port %q: expected a number from 1 to 65535", port)
		}
	}
	if err != nil {
		r.errorf("%s is %q, expected host:port: %w", path, addr, err)
	}
}

// rejectUnsupported returns an error for each unsupported setting that affects safety. Ignoring one would be dangerous,
// because the operator relies on it.
func rejectUnsupported(tree map[string]any) []error {
	r := &reader{Section: tree}
	no := func(path, why string) { r.errorf("%s is not supported: %s", path, why) }
	if r.valueAt("citus") != nil {
		no("citus", "pgregent cannot manage Citus clusters; remove the section, or keep this cluster on Patroni")
	}
	if r.valueAt("raft") != nil {
		no("raft", "use one of "+strings.Join(DCSSectionNames(), ", "))
	}
	for _, w := range dynconfig.Parse(r.mapping("bootstrap.dcs")).Unsupported {
		r.errorf("bootstrap.dcs: %s", w)
	}
	return r.errs
}
