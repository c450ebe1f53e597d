package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
)

// Files that Configure writes in the data directory. settingsFile is the server's main configuration file.
const (
	settingsFile = "managed.conf"
	upstreamFile = "upstream.conf"
)

// Configure implements postgres.Controller. It does not validate the settings.
func (c *Controller) Configure(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (result postgres.ConfigureResult, err error) {
	parameters := map[string]string{}
	for _, p := range postgres.ProtectedParameters() {
		parameters[p.Name] = p.Default
	}
	maps.Copy(parameters, s.Parameters)
	maps.Copy(parameters, s.RecoveryConf)
	parameters["listen_addresses"] = c.Host
	parameters["port"] = strconv.Itoa(c.Port)

	files := map[string]string{
		settingsFile: "include 'postgresql.conf'\n" + formatConf(parameters) + "include_if_exists '" + upstreamFile + "'\n",
	}
	if !up.Keep {
		conninfo := ""
		if role == postgres.RoleReplica && up.Host != "" {
			name := strings.ReplaceAll(url.QueryEscape(postgres.ApplicationName(c.Name)), "+", "%20")
			conninfo = c.Replication.url(up.Host, up.Port, "application_name="+name)
		}
		files[upstreamFile] = formatConf(map[string]string{"primary_conninfo": conninfo})
	}
	if s.HBA != nil {
		files["pg_hba.conf"] = strings.Join(s.HBA, "\n") + "\n"
	}
	if s.Ident != nil {
		files["pg_ident.conf"] = strings.Join(s.Ident, "\n") + "\n"
	}

	for name, content := range files {
		changed, err := c.writeFile(name, content)
		if err != nil {
			return result, err
		}
		result.Changed = result.Changed || changed
	}
	if result.Changed && c.isRunning() {
		err = c.Reload(ctx)
	}
	return result, err
}

// formatConf formats parameters for postgresql.conf, in a stable order.
func formatConf(parameters map[string]string) string {
	escape := strings.NewReplacer(`\`, `\\`, `'`, `''`, "\n", `\n`)
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		fmt.Fprintf(&text, "%s = '%s'\n", name, escape.Replace(parameters[name]))
	}
	return text.String()
}

// writeFile atomically and durably replaces a file in the data directory, unless it already has that content.
func (c *Controller) writeFile(name, content string) (changed bool, err error) {
	if old, err := os.ReadFile(c.dataPath(name)); err == nil && string(old) == content {
		return false, nil
	}
	tmp := c.dataPath(name + ".tmp")
	if err := errors.Join(os.WriteFile(tmp, []byte(content), 0o600), fsync(tmp)); err != nil {
		return false, err
	}
	return true, errors.Join(os.Rename(tmp, c.dataPath(name)), fsync(c.DataDir))
}

func fsync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
