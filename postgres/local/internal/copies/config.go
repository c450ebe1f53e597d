package copies

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/pg/isolation"
	"github.com/pgregent/pgregent/internal/pg/localconfig"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

const maxOrigins = "2000"

// inheritedParameters are those of the member that determine how clients log in, what their queries return, and what
// a promotion records in pg_control.
var inheritedParameters = []string{"ssl", "ssl_ciphers", "ssl_min_protocol_version", "ssl_max_protocol_version",
	"ssl_passphrase_command", "ssl_passphrase_command_supports_reload", "krb_server_keyfile", "krb_caseins_users", "datestyle",
	"intervalstyle", "timezone", "lc_monetary", "lc_numeric", "lc_time", "default_text_search_config", "search_path",
	"dynamic_library_path", "wal_level", "wal_log_hints", "track_commit_timestamp"}

// tlsFileParameters maps the parameters that name TLS files to their defaults. The paths are relative to the data directory.
var tlsFileParameters = map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key", "ssl_ca_file": "",
	"ssl_crl_file": "", "ssl_crl_dir": "", "ssl_dh_params_file": ""}

// installation locates the programs of one major version.
type installation struct{ postgres, binDir string }

func (i installation) program(name string) string { return filepath.Join(i.binDir, name) }

func (c *Copier) installationOf(major int) (installation, error) {
	binDir, err := c.Programs.FindBinDir(major)
	if err != nil {
		return installation{}, fmt.Errorf("the backup is from another major version: %w", err)
	}
	if major == c.Programs.Major() { // The program may have another name.
		return installation{postgres: c.Programs.Paths()["postgres"], binDir: binDir}, nil
	}
	return installation{postgres: filepath.Join(binDir, "postgres"), binDir: binDir}, nil
}

// startServer starts the server of a copy. overrides take precedence over the copy's usual parameters.
func (c *Copier) startServer(in *instance, overrides map[string]string) error {
	r := &in.record
	found, err := c.installationOf(r.Recovery.Backup.Major)
	if err != nil {
		return err
	}
	if r.Port, err = c.choosePort(*r); err != nil {
		return err
	}
	s := &server{dataDir: in.dataDir(), programs: found, major: r.Recovery.Backup.Major, port: r.Port,
		user: c.Client.WorkingCredentials(pgclient.Superuser).Username, database: c.Database, rejections: rejectAll}
	// The ALTER SYSTEM settings of the backup, and any that were made in the copy, must not take effect.
	err = atomicfile.Write(filepath.Join(in.dataDir(), autoConfName), nil, 0o600)
	if err := errors.Join(err, c.writeConfig(in, s)); err != nil {
		return err
	}
	parameters, err := c.isolatingParameters(in)
	if err != nil {
		return err
	}
	maps.Copy(parameters, overrides)
	var args []string
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		args = append(args, "-c", name+"="+parameters[name])
	}
	if err := s.start(c.Programs, args, r.Purpose == feature.PurposeTest); err != nil {
		return err
	}
	in.server.Store(s)
	return nil
}

// choosePort returns the port of a copy. That of a private one only names its socket.
func (c *Copier) choosePort(r record) (int, error) {
	if r.isPrivate() {
		return 5432, nil
	}
	return localconfig.ChoosePort("", r.Port)
}

// isolatingParameters returns the parameters for the command line, where ALTER SYSTEM cannot override them. They keep the copy
// from affecting the cluster even if a superuser promotes it.
func (c *Copier) isolatingParameters(in *instance) (map[string]string, error) {
	r := in.record
	history, err := r.Recovery.Branch.History()
	if err != nil {
		return nil, err
	}
	control, err := datadir.ReadControl(in.dataDir())
	if err != nil {
		return nil, err
	}
	twoSegments := fmt.Sprintf("%dMB", 2*control.SegmentSize>>20)
	p := map[string]string{
		"config_file": filepath.Join(in.dir, "postgresql.conf"),
		"hba_file":    filepath.Join(in.dir, "pg_hba.conf"),
		"ident_file":  filepath.Join(in.dir, "pg_ident.conf"),

		"listen_addresses": strings.Join(c.ListenHosts, ","), "port": strconv.Itoa(r.Port),
		"unix_socket_directories": ".", "unix_socket_permissions": "0700", "cluster_name": "copy-" + r.ID,

		"archive_mode": "off", "primary_conninfo": "", "restore_command": "", "synchronous_standby_names": "",
		"max_logical_replication_workers": "0", "autovacuum": "off",
		"default_transaction_read_only": "on",

		"hot_standby": "on", "max_standby_archive_delay": "0", "update_process_title": "on",
		"recovery_target_timeline": fmt.Sprint(cmp.Or(r.Position.Timeline, history.Tip)),
		// A restartpoint must not put a file where the agent is about to put the next segment.
		"wal_recycle": "off",
		// Only a restartpoint removes replayed WAL, so each checkpoint in the WAL should become one, without delay.
		"min_wal_size": twoSegments, "max_wal_size": twoSegments, "checkpoint_completion_target": "0",

		"shared_buffers": "128MB", "huge_pages": "off", "restart_after_crash": "off",
		"dynamic_shared_memory_type": "mmap", // A killed server then leaves nothing in /dev/shm.
		// The output is kept in memory, only to explain a failure. Statements and details can quote table data.
		"log_min_messages": "fatal", "log_min_error_statement": "panic", "log_error_verbosity": "terse", "lc_messages": "C",
	}
	// A subscriber's WAL cannot be replayed without room for its replication origins.
	p["max_replication_slots"] = maxOrigins
	if r.Recovery.Backup.Major >= 18 {
		p["max_active_replication_origins"] = maxOrigins
	}
	for name, value := range r.Limits {
		p[name] = strconv.Itoa(value)
	}
	if r.isPrivate() {
		p["listen_addresses"], p["ssl"] = "", "off"
	}
	if r.Purpose == feature.PurposeTest {
		p["fsync"] = "off"
	}
	if !r.mayBecomeCluster() {
		p["allow_in_place_tablespaces"] = "on" // see replayer.neutralize
	}
	return p, nil
}

// writeConfig writes the configuration files of a copy, from the member's current ones.
func (c *Copier) writeConfig(in *instance, s *server) error {
	member := pgconf.ReadWithIncludes(c.Dir.ConfigFile())
	maps.Copy(member, pgconf.ReadAutoConf(c.Dir.Path))
	p := isolation.ForCopy(member["shared_preload_libraries"])
	for _, name := range inheritedParameters {
		if value, found := member[name]; found {
			p[name] = value
		}
	}
	for name, byDefault := range tlsFileParameters {
		if p[name] = cmp.Or(member[name], byDefault); p[name] != "" && !filepath.IsAbs(p[name]) {
			p[name] = c.Dir.Join(p[name])
		}
	}
	// This is how often the server looks for more WAL. A complete copy gets none.
	p["wal_retrieve_retry_interval"] = "5ms"
	if in.isComplete.Load() {
		p["wal_retrieve_retry_interval"] = "1h"
	}

	// Only the agent's user can reach the socket, and the roles and passwords in old data may be unknown.
	hba := "local all all trust\nhost replication all all reject\n"
	var ident []byte
	if !in.record.isPrivate() {
		memberHBA, err := os.ReadFile(c.Dir.ResolveConfigPath(cmp.Or(member["hba_file"], "pg_hba.conf")))
		if err != nil {
			return fmt.Errorf("read the member's pg_hba.conf: %w", err)
		}
		hba += s.rejections + string(memberHBA)
		ident, _ = os.ReadFile(c.Dir.ResolveConfigPath(cmp.Or(member["ident_file"], "pg_ident.conf"))) // It is optional.
	}
	files := map[string]string{"postgresql.conf": pgconf.FormatAutoConf(p), "pg_hba.conf": hba, "pg_ident.conf": string(ident)}
	for name, content := range files {
		if _, err := atomicfile.WriteIfChanged(filepath.Join(in.dir, name), []byte(content), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// connString returns the connection string of a running copy, with the TLS settings that the members use.
func (c *Copier) connString(purpose feature.CopyPurpose, s *server) string {
	var info pgclient.ConnInfo
	if purpose == feature.PurposeTest {
		return info.With("host", s.socketDir()).With("port", strconv.Itoa(s.port)).String()
	}
	account := c.Client.WorkingCredentials(pgclient.Superuser)
	return info.With("host", c.PeerHost).With("port", strconv.Itoa(s.port)).With("sslmode", account.SSLMode).
		With("sslrootcert", account.SSLRootCert).String()
}

// isolateDataDir prepares a restored data directory for its first start. walDir is its external pg_wal, or "".
func (in *instance) isolateDataDir(walDir string) error {
	data := &datadir.Dir{Path: in.dataDir()}
	autoConf, err := os.ReadFile(data.Join(autoConfName))
	if err != nil && fsutil.Exists(data.Join(autoConfName)) {
		return err
	}
	err = atomicfile.Write(in.savedAutoConf(), autoConf, 0o600)
	// From tablespace_map, the server would create links to the member's tablespaces. WAL in the backup may go past the target.
	for _, name := range []string{"tablespace_map", "recovery.signal", "postmaster.pid", "pg_replslot", "pg_wal"} {
		err = errors.Join(err, os.RemoveAll(data.Join(name)))
	}
	if walDir != "" {
		err = errors.Join(err, os.Symlink(walDir, in.walDir()))
	}
	err = errors.Join(err, os.Mkdir(data.Join("pg_replslot"), 0o700), os.MkdirAll(data.WALFile("archive_status"), 0o700))
	for timeline, content := range allHistoryFiles(in.record.Recovery.Branch) {
		err = errors.Join(err, atomicfile.Write(data.WALFile(timeline.HistoryFileName()), []byte(content), data.FileMode()))
	}
	return errors.Join(err, datadir.WriteStandbySignal(data.Path, ""), datadir.RestrictPermissions(data.Path))
}
