package settings

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// pendingRestoreParameters returns the parameters of a pending restore, or nil. Before the first start it has PostgreSQL read them from
// the existing configuration, and saves them. The configuration files may be rewritten after that.
func (m *Manager) pendingRestoreParameters(ctx context.Context, c *configureCall) (map[string]string, error) {
	kept, _, ok := datadir.ReadPendingRecovery(m.dir.Path)
	_, notRunning := m.dir.PostmasterPID()
	if errors.Is(notRunning, postgres.ErrNotRunning) {
		now, err := datadir.ReadFullControl(m.dir.Path)
		if err != nil {
			return nil, err
		}
		if !now.Restore.Prepared && !ok {
			return nil, nil
		}
		if now.SignalRecovery || !ok {
			if kept.Recovery, err = m.ReadRecoveryParameters(ctx); err != nil {
				return nil, fmt.Errorf("read the recovery settings of the restored data directory: %w", err)
			}
			kept.Replica = false
		}
		kept.Replica = kept.Replica || c.upstream.Name != "" || c.upstream.Host != ""
		if err := m.dir.SavePendingRecovery(kept); err != nil {
			return nil, err
		}
	} else if !ok {
		return nil, nil
	} else if !kept.Replica && kept.RecoveryTargetLine() == "" && c.upstream.Name+c.upstream.Host != "" { // the running server gets an upstream
		kept.Replica = true
		if err := m.dir.SavePendingRecovery(kept); err != nil {
			return nil, err
		}
	}
	out := maps.Clone(kept.Recovery)
	delete(out, "recovery_target_action")
	if kept.Replica {
		maps.DeleteFunc(out, func(name, _ string) bool {
			return strings.HasPrefix(name, "recovery_") || c.settings.RecoveryConf[name]+c.settings.Parameters[name] != ""
		})
	} else if kept.RecoveryTargetLine() != "" {
		out["recovery_target_action"] = "pause" // the server must never promote itself; only Promote ends the recovery
	}
	return out, nil
}

// withRestoreParameters overlays a restore's parameters on the standby defaults. It removes the other target
// parameters, because PostgreSQL rejects a second target even if it is empty.
func withRestoreParameters(recovery, prepared map[string]string) map[string]string {
	set := func(name string) bool { return prepared[name] != "" }
	if slices.ContainsFunc(pgconf.RecoveryTargetParameters(), set) {
		for _, name := range pgconf.RecoveryTargetParameters() {
			delete(recovery, name)
		}
	}
	maps.Copy(recovery, prepared)
	return recovery
}

// ReadRecoveryParameters asks PostgreSQL for the recovery parameters in the existing configuration files.
func (m *Manager) ReadRecoveryParameters(ctx context.Context) (map[string]string, error) {
	if err := m.dir.RestoreConfigFiles(); err != nil {
		return nil, err
	}
	file := m.dir.ConfigFile()
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		file = m.dir.BaseConfigFile()
	}
	all := map[string]string{}
	for _, name := range pgconf.ArchiveRecoveryParameters() {
		value, err := m.ReadParameter(ctx, file, name)
		if err != nil {
			return nil, err
		}
		if value != "" {
			all[name] = archivefilter.UnwrapCommand(value)
		}
	}
	return all, nil
}

// ReadParameter returns a parameter's value from a configuration file and its includes, using postgres -C.
func (m *Manager) ReadParameter(ctx context.Context, configFile, name string) (string, error) {
	out, err := m.programs.Run(ctx, programs.Invocation{Program: "postgres",
		Args: []string{"-D", m.dir.Path, "--config_file=" + configFile, "-C", name}})
	return strings.TrimRight(out.Stdout, "\n"), err
}
