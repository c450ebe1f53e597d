package settings

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/internal/pg/startblock"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/diskwait"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// postgresqlConfInputs holds the values from which renderConf generates postgresql.conf.
type postgresqlConfInputs struct {
	parameters, recovery map[string]string
	include, hba, ident  string // paths
	// dataDirIncludes holds the paths of startblock.File and datadir.DecodingGateFile. It is empty in a dry run.
	dataDirIncludes []string
}

// renderConf renders postgresql.conf.
func (m *Manager) renderConf(f postgresqlConfInputs) string {
	var b strings.Builder
	b.WriteString(pgconf.GeneratedHeader)
	if f.include != "" {
		fmt.Fprintf(&b, "include '%s'\n\n", pgconf.Escape(f.include))
	}
	b.WriteString(pgconf.FormatAutoConf(f.parameters)) // addAccessFileItem has removed hba_file and ident_file.
	b.WriteString(pgconf.FormatAutoConf(map[string]string{"hba_file": f.hba, "ident_file": f.ident}))
	if len(f.recovery) > 0 {
		b.WriteString("\n# recovery.conf\n")
		b.WriteString(pgconf.FormatAutoConf(f.recovery))
	}
	for _, path := range f.dataDirIncludes {
		fmt.Fprintf(&b, "\ninclude_if_exists '%s'\n", pgconf.Escape(path))
	}
	// Included last so that it takes precedence. synchronous_standby_names is managed separately from the settings.
	fmt.Fprintf(&b, "\ninclude_if_exists '%s'\n", m.dir.SyncStandbysFileName())
	return b.String()
}

// addSlotParameters adds the parameters of postgres.SlotSettings. They are kept out of the validated settings, because they
// cannot prevent a start and change with the replication topology.
func (m *Manager) addSlotParameters(parameters map[string]string, slots postgres.SlotSettings) map[string]string {
	for name, value := range slots.Defaults {
		if _, given := parameters[name]; !given {
			parameters[name] = value
		}
	}
	if slots.Feedback {
		parameters["hot_standby_feedback"] = "on"
	}
	if m.programs.Major() < 17 {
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

// prepareRecoveryParameters returns a replica's recovery parameters and writes the password file that they refer to.
func (m *Manager) prepareRecoveryParameters(user map[string]string, settings postgres.Settings,
	up postgres.Upstream) (map[string]string, error) {
	// The included base file may name an upstream from an earlier manual setup.
	out := map[string]string{"recovery_target_timeline": "latest", "primary_conninfo": "", "primary_slot_name": ""}
	for _, name := range pgconf.RecoveryTargetParameters() {
		out[name] = ""
	}
	if m.programs.Major() < 16 { // also overrides the base file
		out["promote_trigger_file"] = ""
	}
	maps.Copy(out, user)
	if up.Keep {
		content, err := os.ReadFile(m.dir.ConfigFile())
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
	if m.client.WorkingCredentials(pgclient.Replication).Password != "" {
		passfile = m.cfg.PGPass
	}
	// A failed disk must not keep the replica on its old upstream, even if it then cannot log in to the new one.
	if err := m.dir.StateDisk.Do(m.client.WriteReceiverPassFile); err != nil && !errors.Is(err, diskwait.ErrFailed) {
		return nil, err
	}
	login := m.client.ConnInfo(m.client.WorkingCredentials(pgclient.Replication), up.Host, up.Port, passfile).WithHostAddr()
	login = m.client.ReplaceIdentityWithService(login)
	if up.Remote { // the remote primary must not mistake this server for a synchronous standby of the same name
		login = login.With("application_name", m.cfg.Scope+"/"+m.cfg.Name)
	}
	out["primary_conninfo"] = login.String()
	if up.Slot != "" && settings.UseSlots {
		if !slotname.Valid(up.Slot) {
			return nil, fmt.Errorf("invalid slot name %q: use at most 63 characters from a-z, 0-9 and _",
				up.Slot)
		}
		out["primary_slot_name"] = up.Slot
	}
	return out, nil
}

// ensureBaseConfig preserves the original postgresql.conf by renaming it to postgresql.base.conf, which is included from then
// on. Files that a clone has only as .backup copies are restored first.
func (m *Manager) ensureBaseConfig() error {
	if err := errors.Join(m.dir.RestoreConfigFiles(), startblock.Install(m.dir.Path, m.dir.FileMode())); err != nil {
		return err
	}
	// Without these files, the server would log their absence at every reload.
	for path, content := range map[string]string{m.dir.ResolveConfigPath(m.dir.SyncStandbysFileName()): pgconf.GeneratedHeader,
		m.dir.Join(datadir.DecodingGateFile): ""} {
		if fsutil.Exists(path) {
			continue
		}
		if _, err := atomicfile.WriteIfChanged(path, []byte(content), m.dir.FileMode()); err != nil {
			return err
		}
	}
	if m.cfg.CustomConf != "" || fsutil.Exists(m.dir.BaseConfigFile()) {
		return nil
	}
	content, err := os.ReadFile(m.dir.ConfigFile())
	if err == nil && !pgconf.HasGeneratedHeader(string(content)) {
		if err := os.Rename(m.dir.ConfigFile(), m.dir.BaseConfigFile()); err != nil {
			return fmt.Errorf("preserve the original configuration file: %w", err)
		}
		return atomicfile.Sync(m.dir.ConfigDir)
	}
	m.log.Warn("base configuration file is missing; creating an empty one", "file", m.dir.BaseConfigFile())
	_, err = atomicfile.WriteIfChanged(m.dir.BaseConfigFile(), nil, m.dir.FileMode())
	return err
}
