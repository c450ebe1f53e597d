//go:build linux

package settings

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// TestParameterNames checks that a newline in a name cannot inject parameters.
func TestParameterNames(t *testing.T) {
	m := &Manager{cfg: Config{Scope: "c", ListenHosts: []string{"127.0.0.1"}, Port: 5432}, log: slog.New(slog.DiscardHandler)}
	bad := "work_mem = '1MB'\narchive_command = 'touch /tmp/x'\n#"
	parameters, recovery, _ := m.serverParameters(postgres.Settings{
		Parameters:   map[string]string{bad: "x", "my.own_1": "y", "": "z", "1a": "z", "a-b": "z"},
		RecoveryConf: map[string]string{bad: "x"},
	}, 18)
	for name := range parameters {
		if !pgconf.IsParameterName(name) {
			t.Errorf("%q was written", name)
		}
	}
	if parameters["my.own_1"] != "y" || len(recovery) != 0 || parameters["archive_command"] != "" {
		t.Errorf("%v, %v", parameters, recovery)
	}
}

func TestDiscardingWALYieldsToAnyArchiver(t *testing.T) {
	dir := t.TempDir()
	m := &Manager{cfg: Config{CustomConf: filepath.Join(dir, "custom.conf")}, dir: &datadir.Dir{}, log: slog.New(slog.DiscardHandler)}
	m.programs = programs.New(m.log)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nested.conf"), []byte("archive_command = 'own %p'\n"), 0o600))
	for _, c := range []struct {
		parameters     map[string]string
		included, want string
	}{
		{nil, "#archive_command = 'own %p'", "true"},
		{map[string]string{"archive_command": "own %p"}, "", "own %p"},
		{map[string]string{"archive_library": "own"}, "", ""},
		{nil, "archive_library = own", ""},
		{nil, "include 'nested.conf'", ""},
	} {
		require.NoError(t, os.WriteFile(m.cfg.CustomConf, []byte(c.included+"\n"), 0o600))
		items, _, err := m.requestedItems(&configureCall{settings: postgres.Settings{Parameters: c.parameters, DiscardWAL: true}})
		require.NoError(t, err)
		require.Equal(t, c.want, items["archive_command"], "%+v", c)
	}
}

func TestServerParameters(t *testing.T) {
	m := &Manager{cfg: Config{Scope: "c", ListenHosts: []string{"127.0.0.1"}, Port: 5432}, log: slog.New(slog.DiscardHandler)}
	parameters, recovery, _ := m.serverParameters(postgres.Settings{
		Parameters: map[string]string{
			"Max_Connections": "20", "wal_level": "hot_standby", "hot_standby": "off", "wal_log_hints": "maybe",
			"max_wal_senders": "7",
			"port":            "1", "listen_addresses": "*", "cluster_name": "x", "data_directory": "/x",
			"wal_keep_segments": "16",
			"restore_command":   "cp", "my.own": "x", "work_mem": "4MB",
		},
		RecoveryConf: map[string]string{"recovery_min_apply_delay": "1h"},
	}, 18)
	want := map[string]string{
		"max_connections": "100", "wal_level": "replica", "hot_standby": "on", "wal_log_hints": "on",
		"max_wal_senders": "7",
		"port":            "5432", "listen_addresses": "127.0.0.1", "cluster_name": "c", "wal_keep_size": "256MB",
		"my.own":                    "x",
		"work_mem":                  "4MB",
		"max_prepared_transactions": "0", "max_locks_per_transaction": "64", "track_commit_timestamp": "off",
		"max_replication_slots": "10", "max_worker_processes": "8",
	}
	if !reflect.DeepEqual(parameters, want) {
		t.Errorf("parameters %v,\nwant %v", parameters, want)
	}
	if want := map[string]string{"restore_command": "cp",
		"recovery_min_apply_delay": "1h"}; !reflect.DeepEqual(recovery, want) {
		t.Errorf("recovery %v, want %v", recovery, want)
	}
	raised := pgconf.RaiseToPrimaryValues(parameters, map[string]int{"max_connections": 300, "max_wal_senders": 3,
		"max_prepared_transactions": 5})
	if raised["max_connections"] != "300" || raised["max_wal_senders"] != "7" ||
		raised["max_prepared_transactions"] != "5" || parameters["max_connections"] != "100" {
		t.Errorf("raised to %v", raised)
	}
}

// TestPreparedSettings checks that no empty second target is written, which PostgreSQL rejects, and that recovery
// always pauses at its target.
func TestPreparedSettings(t *testing.T) {
	standby := map[string]string{"recovery_target_timeline": "latest", "recovery_target": "",
		"recovery_target_time": "", "restore_command": "own"}
	require.Equal(t, map[string]string{"recovery_target_timeline": "latest", "recovery_target_name": "here",
		"restore_command": "own"},
		withRestoreParameters(standby, map[string]string{"recovery_target_name": "here"}))
}

// recovery_conf is written last, so it would override the parameters that come from postgresql.listen and scope.
func TestRecoveryConfCannotSetAddress(t *testing.T) {
	given := map[string]string{"listen_addresses": "*", "port": "1", "cluster_name": "x", "restore_command": "cp"}
	require.Equal(t, map[string]string{"restore_command": "cp"}, userRecoveryParameters(given))
}

func TestWALKeepSegmentsWithUnitIsRefused(t *testing.T) {
	_, _, refused := new(Manager).serverParameters(postgres.Settings{Parameters: map[string]string{"wal_keep_segments": "4GB"}}, 18)
	require.Len(t, refused, 1)
	require.Equal(t, "wal_keep_segments", refused[0].Item)
}

func TestLockTableFollowsTheVersion(t *testing.T) {
	const name = "max_locks_per_transaction"
	for major, want := range map[int]string{18: "64", 19: "128"} {
		if parameters, _, _ := new(Manager).serverParameters(postgres.Settings{}, major); parameters[name] != want {
			t.Errorf("version %d: %s is %s, want %s", major, name, parameters[name], want)
		}
	}
	configured := postgres.Settings{Parameters: map[string]string{name: "64"}}
	if parameters, _, _ := new(Manager).serverParameters(configured, 19); parameters[name] != "64" {
		t.Errorf("the configured value became %s", parameters[name])
	}
}
