package config

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/config/configfile"
	"github.com/pgregent/pgregent/internal/config/dynconfig"
	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/pg/localconfig"
)

// isLoopbackOnly reports whether all hosts of listen, "host[,host...][:port]", are loopback addresses.
func isLoopbackOnly(listen string) bool {
	hosts := strings.Split(listen, ",")
	if host, _, err := net.SplitHostPort(hosts[len(hosts)-1]); err == nil {
		hosts[len(hosts)-1] = host
	}
	return !slices.ContainsFunc(hosts, func(host string) bool {
		host = strings.Trim(host, " []")
		addr, err := netip.ParseAddr(host)
		return host != "localhost" && (err != nil || !addr.IsLoopback())
	})
}

// insecureSetting is an insecure setting. Its texts have the form "finding; remedy".
type insecureSetting struct {
	warning string // for validate and the log
	problem string // for the member's status, which anyone may be able to read; empty: not published
}

// SecurityWarnings returns the insecure settings that Load found, for validate and the log.
func (c *Config) SecurityWarnings() (warnings []string) {
	for _, w := range c.insecureSettings {
		warnings = append(warnings, w.warning)
	}
	return warnings
}

// SecurityProblems returns the insecure settings that the member publishes as problems. A member that listens only on
// loopback addresses, as in a test, publishes none.
func (c *Config) SecurityProblems() (problems []string) {
	if isLoopbackOnly(c.RestAPI.Listen) && isLoopbackOnly(c.PostgreSQL.Listen) {
		return nil
	}
	for _, w := range c.insecureSettings {
		if w.problem != "" {
			problems = append(problems, w.problem)
		}
	}
	return problems
}

// findInsecureSettings examines the configuration that was read from path.
func (c *Config) findInsecureSettings(path string) (found []insecureSetting) {
	api := c.RestAPI
	authenticated := api.Username != "" || len(api.Credentials) > 0 || api.ClientCert
	if !authenticated && !c.IsWitness() && !isLoopbackOnly(api.Listen) {
		text := fmt.Sprintf("the REST API listens on %s without authentication, so anyone who can reach it controls "+
			"the cluster; set restapi.authentication on all members", api.Listen)
		found = append(found, insecureSetting{warning: text, problem: text})
	}
	if names := c.settingsWithPlaceholderPassword(); len(names) > 0 {
		found = append(found, insecureSetting{
			warning: "placeholder password in " + strings.Join(names, ", ") + "; replace it with a random one",
			problem: "the local configuration has a placeholder password; pgregent validate names the setting",
		})
	}
	for _, file := range c.filesWithSecrets(path) {
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() && info.Mode()&0o004 != 0 {
			text := fmt.Sprintf("%s contains secrets and is world-readable; run chmod o-rwx on it and reload", file)
			found = append(found, insecureSetting{warning: text, problem: text})
		}
	}
	for _, text := range c.weakenedSecurityWarnings() {
		found = append(found, insecureSetting{warning: text})
	}
	return found
}

// settingsWithPlaceholderPassword returns the settings whose password comes from a sample configuration or equals the
// user name.
func (c *Config) settingsWithPlaceholderPassword() (names []string) {
	for _, path := range configfile.SecretSettingPaths() {
		user := ""
		if section, ok := strings.CutSuffix(path, ".password"); ok {
			user = c.Settings.Text(section + ".username")
		}
		if isPlaceholderPassword(c.Settings.Text(path), user) {
			names = append(names, path)
		}
	}
	for i, u := range c.RestAPI.Credentials {
		if isPlaceholderPassword(u.Password, u.Name) {
			names = append(names, fmt.Sprintf("restapi.access.credentials[%d]", i))
		}
	}
	return names
}

func isPlaceholderPassword(password, user string) bool {
	if password == "" {
		return false
	}
	word := strings.NewReplacer("-", "", "_", "", " ", "", ".", "", "<", "", ">", "").Replace(strings.ToLower(password))
	samples := []string{"", "password", "secret", "admin", "postgres", "patroni", "zalando", "reppass", "rewindpassword",
		"standby", "example", "xxx", "todo", "123456"}
	return password == user || strings.Contains(word, "changeme") || slices.Contains(samples, word)
}

// filesWithSecrets returns the configuration files at path that contain a secret, and the password and key files that
// the configuration names.
func (c *Config) filesWithSecrets(path string) (files []string) {
	for _, file := range configfile.ListFiles(path) {
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe cannot be read again
			continue
		}
		if tree, _, err := configfile.ReadFiles(file); err == nil && containsSecret(tree) {
			files = append(files, file)
		}
	}
	for _, setting := range configfile.SecretSettingPaths() {
		files = append(files, c.Settings.Text(setting+configfile.SecretFileSuffix))
	}
	files = append(files, c.ClusterKeyFile)
	credentials, _ := c.Settings.Value("restapi.access.credentials").([]any)
	for _, item := range credentials {
		m, _ := item.(map[string]any)
		files = append(files, configfile.Section(m).Text("password_file"))
	}
	for _, setting := range []string{"etcd3.key", "consul.key", "zookeeper.key", "dns.key_file"} {
		files = append(files, c.Settings.Text(setting))
	}
	pg := c.PostgreSQL
	files = append(files, cmp.Or(c.RestAPI.KeyFile, c.RestAPI.CertFile), cmp.Or(c.Ctl.KeyFile, c.Ctl.CertFile),
		pg.Superuser.SSLKey, pg.Replication.SSLKey, pg.Rewind.SSLKey)
	slices.Sort(files)
	return slices.Compact(files)
}

// containsSecret reports whether the contents of one configuration file include a password, token or key.
func containsSecret(tree configfile.Section) bool {
	for _, path := range append(configfile.SecretSettingPaths(), "dns.key", "zookeeper.auth_data") {
		if tree.Text(path) != "" {
			return true
		}
	}
	credentials, _ := tree.Value("restapi.access.credentials").([]any)
	hasPassword := func(item any) bool {
		m, _ := item.(map[string]any)
		return m["password"] != nil
	}
	hasURLPassword := func(url string) bool { return redact.URLs(url) != url }
	return slices.ContainsFunc(credentials, hasPassword) ||
		slices.ContainsFunc(tree.List("pgbouncer.consoles"), hasURLPassword)
}

// weakenedSecurityWarnings returns the settings that undermine the protection that other settings ask for.
func (c *Config) weakenedSecurityWarnings() (warnings []string) {
	unverified := c.Ctl.Insecure || c.Ctl.CACert == ""
	if c.RestAPI.CertFile != "" && c.Ctl.Username != "" && unverified {
		warnings = append(warnings, "the REST API password is sent to members whose certificates are not verified; "+
			"set ctl.cacert and remove ctl.insecure")
	}
	if c.ForbidDCSCommands {
		_, removed := dynconfig.Parse(c.BootstrapDCS).WithoutExecutableSettings(slices.Collect(maps.Keys(c.LocalSettings.Methods.Sections)))
		for _, name := range removed {
			warnings = append(warnings, "bootstrap.dcs."+name+" is ignored because of pgregent.forbid_dcs_commands; "+
				"move it out of bootstrap.dcs")
		}
	}
	return warnings
}

// CertificateExpiry reads the certificates that the configuration names, and returns their expiry by setting.
// Files that cannot be read are omitted.
func (c *Config) CertificateExpiry() map[string]time.Time {
	expiry := map[string]time.Time{}
	for _, setting := range []string{
		"restapi.certfile", "ctl.certfile", "etcd3.cert", "consul.cert", "zookeeper.cert",
		"postgresql.authentication.superuser.sslcert", "postgresql.authentication.replication.sslcert",
		"postgresql.authentication.rewind.sslcert",
	} {
		data, _ := os.ReadFile(c.Settings.Text(setting))
		if at, ok := localconfig.EarliestExpiry(data); ok {
			expiry[setting] = at
		}
	}
	return expiry
}
