package local

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// confFiles holds the inputs for postgresql.conf.
type confFiles struct {
	parameters, recovery map[string]string
	include, hba, ident  string // paths
}

// confContent renders postgresql.conf.
func (s *Server) confContent(f confFiles) string {
	var b strings.Builder
	b.WriteString(pgconf.Header)
	if f.include != "" {
		fmt.Fprintf(&b, "include '%s'\n\n", pgconf.Quote(f.include))
	}
	write := func(name, value string) { fmt.Fprintf(&b, "%s = '%s'\n", name, pgconf.Quote(value)) }
	for _, name := range slices.Sorted(maps.Keys(f.parameters)) {
		if name != "hba_file" && name != "ident_file" {
			write(name, f.parameters[name])
		}
	}
	write("hba_file", f.hba)
	write("ident_file", f.ident)
	if len(f.recovery) > 0 {
		b.WriteString("\n# recovery.conf\n")
		for _, name := range slices.Sorted(maps.Keys(f.recovery)) {
			write(name, f.recovery[name])
		}
	}
	// Included last so that it takes precedence. synchronous_standby_names is managed separately from the settings.
	fmt.Fprintf(&b, "\ninclude_if_exists '%s'\n", s.syncFile())
	return b.String()
}

// addSlotParameters adds the parameters that logical slots need. They are kept out of the validated settings, because they
// cannot prevent a start and change with the replication topology.
func (s *Server) addSlotParameters(parameters map[string]string, slots postgres.SlotSettings) map[string]string {
	if slots.Feedback {
		parameters["hot_standby_feedback"] = "on"
	}
	if s.version < 17 {
		return parameters
	}
	if slots.Synced {
		parameters["sync_replication_slots"] = "on"
	}
	if _, given := parameters["synchronized_standby_slots"]; !given && len(slots.Standbys) > 0 {
		parameters["synchronized_standby_slots"] = strings.Join(slots.Standbys, ",")
	}
	return parameters
}

// userRecoveryParameters returns the recovery parameters that a user may set. It removes those that would end recovery: with
// promote_trigger_file in the dynamic configuration, every replica could promote itself at its next reload while the
// leader holds the lease.
func userRecoveryParameters(user map[string]string) map[string]string {
	out := maps.Clone(user)
	maps.DeleteFunc(out, func(name, _ string) bool {
		return strings.HasPrefix(name, "recovery_target") || slices.Contains([]string{"primary_conninfo",
			"primary_slot_name", "standby_mode", "trigger_file", "promote_trigger_file",
			"listen_addresses", "port", "cluster_name"}, name)
	})
	return out
}

// recoverySection returns a replica's recovery parameters and writes the password file that they refer to.
func (s *Server) recoverySection(user map[string]string, settings postgres.Settings,
	up postgres.Upstream) (map[string]string, error) {
	// The included base file may name an upstream from an earlier manual setup.
	out := map[string]string{"recovery_target_timeline": "latest", "primary_conninfo": "", "primary_slot_name": ""}
	for _, name := range pgconf.TargetParameters() {
		out[name] = ""
	}
	if s.version < 16 { // also overrides the base file
		out["promote_trigger_file"] = ""
	}
	maps.Copy(out, user)
	if up.Keep {
		content, err := os.ReadFile(s.configFile())
		for _, line := range pgconf.Parse(string(content)) {
			if line.Name == "primary_conninfo" || line.Name == "primary_slot_name" {
				out[line.Name] = line.Value
			}
		}
		return out, err
	}
	if up.Name == "" && up.Host == "" {
		return out, nil
	}
	passfile := ""
	if s.credentials(replication).Password != "" {
		passfile = s.cfg.PGPass
		if err := s.writeReceiverPassFile(); err != nil {
			return nil, err
		}
	}
	login := s.connInfo(s.credentials(replication), up.Host, up.Port, passfile)
	if up.Remote { // the remote primary must not mistake this server for a synchronous standby of the same name
		login = append(login, keyword{"application_name", s.cfg.Scope + "/" + s.cfg.Name}) // the last occurrence wins
	}
	out["primary_conninfo"] = login.String()
	if up.Slot != "" && settings.UseSlots {
		if !isSlotName(up.Slot) {
			return nil, fmt.Errorf("invalid slot name %q: use at most 63 characters from a-z, 0-9 and _",
				up.Slot)
		}
		out["primary_slot_name"] = up.Slot
	}
	return out, nil
}

// ensureBaseConfig preserves the original postgresql.conf by renaming it to postgresql.base.conf, which is included from then
// on. Files that a clone has only as .backup copies are restored first.
func (s *Server) ensureBaseConfig() error {
	if err := s.restoreConfigs(); err != nil {
		return err
	}
	// Without this file, the server would log its absence at every reload.
	if path := s.inConfigDir(s.syncFile()); !fsutil.Exists(path) {
		if _, err := fsutil.WriteFile(path, []byte(pgconf.Header), s.fileMode()); err != nil {
			return err
		}
	}
	if s.cfg.CustomConf != "" || fsutil.Exists(s.baseConfigFile()) {
		return nil
	}
	content, err := os.ReadFile(s.configFile())
	if err == nil && !pgconf.IsGenerated(string(content)) {
		if err := os.Rename(s.configFile(), s.baseConfigFile()); err != nil {
			return fmt.Errorf("preserve the original configuration file: %w", err)
		}
		return fsutil.Sync(s.cfg.ConfigDir)
	}
	s.log.Warn("base configuration file is missing; creating an empty one", "file", s.baseConfigFile())
	_, err = fsutil.WriteFile(s.baseConfigFile(), nil, s.fileMode())
	return err
}

// configNames returns the files that are kept as .backup copies in the data directory.
func (s *Server) configNames() []string {
	return []string{s.cfg.ConfigBaseName + ".conf", s.cfg.ConfigBaseName + ".base.conf", "pg_hba.conf", "pg_ident.conf",
		"pg_hba.conf" + originalSuffix, "pg_ident.conf" + originalSuffix}
}

// saveConfigs copies the configuration files into the data directory after a start, so that clones include them.
func (s *Server) saveConfigs() error {
	for _, name := range s.configNames() {
		content, err := os.ReadFile(filepath.Join(s.cfg.ConfigDir, name))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err == nil {
			_, err = fsutil.WriteFile(s.data(name+".backup"), content, s.fileMode())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// restoreConfigs restores missing configuration files from their .backup copies or, after initdb with a separate
// ConfigDir, from the data directory.
func (s *Server) restoreConfigs() error {
	if err := os.MkdirAll(s.cfg.ConfigDir, 0o700); err != nil {
		return fmt.Errorf("create configuration directory: %w", err)
	}
	for _, name := range s.configNames() {
		path := filepath.Join(s.cfg.ConfigDir, name)
		if fsutil.Exists(path) {
			continue
		}
		for _, from := range []string{s.data(name + ".backup"), s.data(name)} {
			content, err := os.ReadFile(from)
			if err != nil {
				continue
			}
			if _, err := fsutil.WriteFile(path, content, s.fileMode()); err != nil {
				return err
			}
			break
		}
	}
	return nil
}
