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
)

// confFiles is what goes into the configuration files.
type confFiles struct {
	parameters, recovery map[string]string
	include, hba, ident  string // paths
}

// confContent is the text of postgresql.conf.
func (s *Server) confContent(f confFiles) string {
	var b strings.Builder
	b.WriteString(header)
	if f.include != "" {
		fmt.Fprintf(&b, "include '%s'\n\n", quoteConf(f.include))
	}
	write := func(name, value string) { fmt.Fprintf(&b, "%s = '%s'\n", name, quoteConf(value)) }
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
	// Last, so that it wins: who has to acknowledge a commit changes by itself, and is not among the settings.
	fmt.Fprintf(&b, "\ninclude_if_exists '%s'\n", s.syncFile())
	return b.String()
}

// forSlots adds to the parameters what logical slots need. It is nothing that a server could not start with, and
// changes with who streams from whom, so it is no part of the settings.
func (s *Server) forSlots(parameters map[string]string, slots postgres.SlotSettings) map[string]string {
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

// operatorsRecovery is what of the recovery parameters the operator may set. What would end the recovery by itself is
// left out: a trigger file in the dynamic configuration promotes every replica at its next reload, beside a leader that
// has the lease (two primaries; PostgreSQL 15's documentation, promote_trigger_file).
func operatorsRecovery(user map[string]string) map[string]string {
	out := maps.Clone(user)
	maps.DeleteFunc(out, func(name, _ string) bool {
		return strings.HasPrefix(name, "recovery_target") || slices.Contains([]string{"primary_conninfo",
			"primary_slot_name", "standby_mode", "trigger_file", "promote_trigger_file",
			"listen_addresses", "port", "cluster_name"}, name)
	})
	return out
}

// recoverySection makes what a replica needs to stream, and writes the password file that it names.
func (s *Server) recoverySection(user map[string]string, settings postgres.Settings,
	up postgres.Upstream) (map[string]string, error) {
	// The operator's own file, which is included before, may name an upstream from the time when it was made by hand.
	out := map[string]string{"recovery_target_timeline": "latest", "primary_conninfo": "", "primary_slot_name": ""}
	for _, name := range targetParameters() {
		out[name] = ""
	}
	if s.version < 16 { // also against the file that is included before
		out["promote_trigger_file"] = ""
	}
	maps.Copy(out, user)
	if up.Keep {
		content, err := os.ReadFile(s.configFile())
		for _, line := range parseConf(string(content)) {
			if line.name == "primary_conninfo" || line.name == "primary_slot_name" {
				out[line.name] = line.value
			}
		}
		return out, err
	}
	if up.Name == "" && up.Host == "" {
		return out, nil
	}
	passfile := ""
	if s.as(replication).Password != "" {
		passfile = s.cfg.PGPass
		if err := s.passReceiver(); err != nil {
			return nil, err
		}
	}
	login := s.login(s.as(replication), up.Host, up.Port, passfile)
	if up.Outside { // or commits there that wait for a member of the same name would take this server for it
		login = append(login, keyword{"application_name", s.cfg.Scope + "/" + s.cfg.Name}) // the last one counts
	}
	out["primary_conninfo"] = login.String()
	if up.Slot != "" && settings.UseSlots {
		if !isSlotName(up.Slot) {
			return nil, fmt.Errorf("the slot name %q has other characters than a-z, 0-9 and _, or is longer than 63",
				up.Slot)
		}
		out["primary_slot_name"] = up.Slot
	}
	return out, nil
}

// baseConfig keeps the configuration file that initdb or the operator made: it is renamed to postgresql.base.conf the
// first time, and included from then on. Files that a clone left only as .backup copies are taken from there.
func (s *Server) baseConfig() error {
	if err := s.restoreConfigs(); err != nil {
		return err
	}
	// or the server's log would say at each reload that it is not there
	if path := s.inConfigDir(s.syncFile()); !exists(path) {
		if _, err := writeFile(path, []byte(header), s.fileMode()); err != nil {
			return err
		}
	}
	if s.cfg.CustomConf != "" || exists(s.baseConfigFile()) {
		return nil
	}
	content, err := os.ReadFile(s.configFile())
	if err == nil && !isGenerated(string(content)) {
		if err := os.Rename(s.configFile(), s.baseConfigFile()); err != nil {
			return fmt.Errorf("keep the original configuration file: %w", err)
		}
		return syncDir(s.cfg.ConfigDir)
	}
	s.log.Warn("there is no original configuration file to include, an empty one is made", "file", s.baseConfigFile())
	_, err = writeFile(s.baseConfigFile(), nil, s.fileMode())
	return err
}

// isGenerated reports whether this program wrote a file, or Patroni.
func isGenerated(content string) bool {
	return strings.Contains(content[:min(len(content), 200)], "# It will be overwritten by ")
}

// configNames are the files that are kept as .backup copies in the data directory.
func (s *Server) configNames() []string {
	return []string{s.cfg.ConfigBaseName + ".conf", s.cfg.ConfigBaseName + ".base.conf", "pg_hba.conf", "pg_ident.conf",
		"pg_hba.conf" + originalSuffix, "pg_ident.conf" + originalSuffix}
}

// saveConfigs copies the configuration files into the data directory after a start, so that a clone brings them along.
func (s *Server) saveConfigs() error {
	for _, name := range s.configNames() {
		content, err := os.ReadFile(filepath.Join(s.cfg.ConfigDir, name))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err == nil {
			_, err = writeFile(s.data(name+".backup"), content, s.fileMode())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// restoreConfigs takes configuration files that are missing from their .backup copies, or, right after initdb with a
// configuration folder of its own, from the data directory.
func (s *Server) restoreConfigs() error {
	if err := os.MkdirAll(s.cfg.ConfigDir, 0o700); err != nil {
		return fmt.Errorf("ConfigDir: %w", err)
	}
	for _, name := range s.configNames() {
		path := filepath.Join(s.cfg.ConfigDir, name)
		if exists(path) {
			continue
		}
		for _, from := range []string{s.data(name + ".backup"), s.data(name)} {
			content, err := os.ReadFile(from)
			if err != nil {
				continue
			}
			if _, err := writeFile(path, content, s.fileMode()); err != nil {
				return err
			}
			break
		}
	}
	return nil
}
