//go:build linux

package local

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestReadHBAAfterUnseenVersion loads a rule and removes it between two calls of ReadHBA, which must then report that the rules are
// unknown. Each case hides that reload in another way.
func TestReadHBAAfterUnseenVersion(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	hba, config := r.dir.Join("pg_hba.conf"), r.dir.Join("postgresql.conf")
	prepend := func(path, line string) (undo func()) {
		text, err := os.ReadFile(path)
		r.must(err)
		r.must(os.WriteFile(path, append([]byte(line+"\n"), text...), 0o600))
		return func() { r.must(os.WriteFile(path, text, 0o600)) }
	}
	await := func(condition func() bool) { require.Eventually(t, condition, time.Minute, 10*time.Millisecond) }
	// reload does not use Server.Reload, which would inspect the files.
	reload := func() {
		pid, err := r.dir.PostmasterPID()
		r.must(err)
		r.must(syscall.Kill(pid, syscall.SIGHUP))
	}
	const rule = "host replication all all reject"
	loadRule := func() {
		reload()
		await(func() bool {
			_, err := r.Identify(t.Context(), r.source())
			return err != nil && strings.Contains(err.Error(), "pg_hba.conf rejects")
		})
	}
	isKnown := func() bool {
		_, err := r.ReadHBA(t.Context())
		return err == nil
	}
	// requireUnknownUntilReload calls repair before the reload.
	requireUnknownUntilReload := func(name string, repair func()) {
		require.False(t, isKnown(), name)
		repair()
		await(func() bool {
			reload()
			return isKnown()
		})
		// The times of the configuration files have a resolution of one second.
		await(func() bool { return r.sql("SELECT now() > pg_conf_load_time() + '1.1 s'") == "t" && isKnown() })
	}
	await(isKnown)

	correctConfig := prepend(config, "unknown_parameter = 1")
	removeRule := prepend(hba, rule)
	loadRule()
	removeRule()
	requireUnknownUntilReload("postgresql.conf has an error", correctConfig)

	correctConfig = prepend(config, "unknown_parameter = 1")
	removeRule = prepend(hba, rule)
	loadRule()
	removeRule()
	correctConfig()
	requireUnknownUntilReload("postgresql.conf had an error", func() {})

	removeRule = prepend(hba, rule+"\nhost all all all reject")
	loadRule()
	removeRule()
	requireUnknownUntilReload("the rule rejects the agent", func() {})

	r.must(os.Rename(hba, hba+".usual"))
	r.must(os.WriteFile(hba+".other", []byte(rule+"\nhost all all all scram-sha-256\n"), 0o600))
	link := func(suffix string) {
		r.must(os.Symlink(hba+suffix, hba+".new"))
		r.must(os.Rename(hba+".new", hba))
	}
	link(".usual")
	isKnown()
	reload()
	await(func() bool { return r.sql("SELECT now() > pg_conf_load_time() + '1.1 s'") == "t" && isKnown() })
	link(".other")
	loadRule()
	link(".usual")
	requireUnknownUntilReload("a symbolic link was redirected", func() {})
}

// TestReadHBAAfterChangeRightAfterReload changes the file within milliseconds after a reload, so that its time often precedes that of
// the reload. The new text must not count as loaded before it is.
func TestReadHBAAfterChangeRightAfterReload(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	hba := r.dir.Join("pg_hba.conf")
	usual, err := os.ReadFile(hba)
	r.must(err)
	session := r.session("postgres", nil)
	query := func(sql string) string {
		text, err := pgsql.QueryText(t.Context(), session, sql)
		r.must(err)
		return text
	}
	for range 10 {
		r.must(r.Reload(t.Context()))
		r.eventually("the rules are known", func() bool { _, err := r.ReadHBA(t.Context()); return err == nil })
		query("SELECT pg_sleep(0.05)") // The time of the file is later than that of the agent's reload.
		r.must(os.WriteFile(hba, append([]byte("host replication all all reject\n"), usual...), 0o600))
		query("SELECT pg_reload_conf(), pg_sleep(0.001)")
		r.must(os.WriteFile(hba+".new", usual, 0o600))
		r.must(os.Rename(hba+".new", hba))
		_, rejection := r.Identify(t.Context(), r.source())
		if _, err := r.ReadHBA(t.Context()); rejection != nil {
			require.Error(t, err, "the server uses a version that the agent has not seen")
		}
	}
}
