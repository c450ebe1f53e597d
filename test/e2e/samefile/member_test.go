package samefile

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// times are the timings for both daemons, with the shortest ttl that Patroni accepts.
const times = `
    ttl: 20
    loop_wait: 1
    retry_timeout: 5
    failsafe_mode: false`

// member is a daemon with its configuration file and the scripts that the file refers to.
type member struct {
	*rig.Node
	t       *testing.T
	scripts string // script directory
	// names pairs each side-specific value with its placeholder in files and outcomes.
	names [][2]string
}

// side is one of the two daemons and the state that its test cases share.
type side struct {
	name  string
	store *etcdserver.Cluster
	home  *member // primary that other members join, clone and follow; nil until started
}

// daemonEnv returns the environment for both daemons.
func daemonEnv(scripts string) []string {
	return []string{"PATH=" + scripts + ":" + os.Getenv("PATH"), "HOME=" + scripts, "LANG=C.UTF-8", "SITE=east",
		"PATRONI_DEFAULTS=true", "PGDATA=/somewhere/else", "PGPASSFILE=/srv/pgpass", "PATRONI_REPLICATION_PASSWORD=rep-secret",
		"PGREGENT_CACHE=" + os.Getenv("PGREGENT_CACHE")}
}

// prolog starts every script. It records how the script was called.
const prolog = `#!/bin/sh
at=$(dirname "$0")/calls/$(date +%s%N)
for a; do case $a in --datadir=*) datadir=${a#*=} ;; esac; done
{ printf '%s\0' "$(test -n "$datadir" && cat "$datadir/PG_VERSION" 2>&1)" "$(pwd -P)" "$(cat "$PGPASSFILE" 2>&1)" "$#" "$0" "$@"; cat /proc/$$/environ; } >"$at.part"
mv "$at.part" "$at.call"
echo "heard: $0"
`

// member creates the member for a test case without starting it.
func (s *side) member(t *testing.T, r testCase, in *member) *member {
	scope := s.name + "-" + strings.ReplaceAll(r.name, " ", "-")
	if r.joins {
		scope = in.Cluster.Scope
	}
	c := rig.New(t, rig.Options{PGVersion: cmp.Or(r.pg, "15"), BootstrapDCS: times, Scope: scope, EtcdServers: s.store})
	m := &member{t: t, Node: c.NewNode(r.member()), scripts: filepath.Join(c.RootDir, "scripts")}
	m.names = [][2]string{{scope, "SCOPE"}, {m.scripts, "SCRIPTS"}, {m.DataDir, "DATA"}, {c.RootDir, "ROOT"},
		{c.PGBinDir, "BIN"},
		{strconv.Itoa(m.PGPort), "PORT"}, {strconv.Itoa(m.APIPort), "API"}}
	if s.home != nil {
		m.names = append(m.names, [2]string{s.home.Cluster.RootDir, "HOME"}, [2]string{strconv.Itoa(s.home.PGPort), "HPORT"})
	}
	if in != nil && in != s.home {
		m.names = append(m.names, [2]string{strconv.Itoa(in.PGPort), "OTHER"})
		in.names = append(in.names, [2]string{strconv.Itoa(m.PGPort), "OTHER"})
	}
	require.NoError(t, os.MkdirAll(filepath.Join(m.scripts, "calls"), 0o755))
	for script, text := range r.scripts {
		require.NoError(t, os.WriteFile(filepath.Join(m.scripts, script), []byte(prolog+m.expand(text)+"\n"), 0o755))
	}
	m.mergeConfig(r.file)
	if s.name == "theirs" {
		m.UsePatroni()
	}
	m.ModifyCmd = func(cmd *exec.Cmd) { cmd.Env, cmd.Dir = daemonEnv(m.scripts), c.RootDir }
	return m
}

// expand replaces the placeholders in text with their values.
func (m *member) expand(text string) string {
	for _, n := range m.names {
		text = strings.ReplaceAll(text, "<"+n[1]+">", n[0])
	}
	return text
}

// normalize is the inverse of fill. It replaces the longest values first, because a port number may occur in a path.
func (m *member) normalize(text string) string {
	for _, n := range slices.SortedFunc(slices.Values(m.names), func(a, b [2]string) int {
		return len(b[0]) - len(a[0])
	}) {
		text = strings.ReplaceAll(text, n[0], "<"+n[1]+">")
	}
	return text
}

// mergeConfig merges YAML text into the member's configuration file, preserving its notation. A null removes a setting.
func (m *member) mergeConfig(text string) {
	b, err := os.ReadFile(m.ConfigFile)
	require.NoError(m.t, err)
	var base, over yaml.Node
	require.NoError(m.t, yaml.Unmarshal(b, &base))
	require.NoError(m.t, yaml.Unmarshal([]byte(m.expand(text)), &over), text)
	mergeNode(base.Content[0], over.Content[0])
	b, err = yaml.Marshal(&base)
	require.NoError(m.t, err)
	require.NoError(m.t, os.WriteFile(m.ConfigFile, b, 0o600))
}

func mergeNode(base, over *yaml.Node) {
	for i := 0; i < len(over.Content); i += 2 {
		key, value := over.Content[i], over.Content[i+1]
		at := 0
		for at < len(base.Content) && base.Content[at].Value != key.Value {
			at += 2
		}
		switch {
		case at == len(base.Content):
			base.Content = append(base.Content, key, value)
		case value.Tag == "!!null":
			base.Content = append(base.Content[:at], base.Content[at+2:]...)
		case value.Kind == yaml.MappingNode && base.Content[at+1].Kind == yaml.MappingNode:
			mergeNode(base.Content[at+1], value)
		default:
			base.Content[at+1] = value
		}
	}
}

// status returns the role, state and replication state from GET /patroni.
func (m *member) status() string {
	if !m.Running() {
		return statusExited
	}
	_, body := m.Get("/patroni")
	return fmt.Sprintf("%v %v %v", body["role"], body["state"], body["replication_state"])
}

// backup takes the base backup that the scripts copy, and then writes WAL before and after a named restore point.
func (s *side) backup(t *testing.T) {
	cmd := exec.Command(filepath.Join(s.home.Cluster.PGBinDir, "pg_basebackup"), "-D",
		filepath.Join(s.home.Cluster.RootDir, "backup"),
		"-c", "fast", "-N", "-X", "stream", "-d", fmt.Sprintf("host=127.0.0.1 port=%d user=replicator", s.home.PGPort))
	cmd.Env = append(os.Environ(), "PGPASSWORD=rep-secret")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	conn, err := pgx.Connect(t.Context(), s.home.dsn())
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	for _, statement := range []string{"INSERT INTO made VALUES (1)", "SELECT pg_create_restore_point('before')",
		"INSERT INTO made VALUES (2)", "SELECT pg_switch_wal()"} {
		_, err = conn.Exec(t.Context(), statement)
		require.NoError(t, err)
	}
	rig.Eventually(t, statusTimeout, "the WAL is archived", func() bool {
		var done bool
		err := conn.QueryRow(t.Context(), "SELECT last_archived_wal >= pg_walfile_name(pg_current_wal_lsn() - 1) FROM pg_stat_archiver").Scan(&done)
		return err == nil && done
	})
}

// hasSlot reports whether the server has a slot.
func (m *member) hasSlot(slot string) bool {
	out := outcome{}
	m.query(out, commonQueries)
	return out["slot "+slot] != ""
}

func (m *member) api(path string) string {
	return fmt.Sprintf("http://127.0.0.1:%d%s", m.APIPort, path)
}

func (m *member) dsn() string {
	return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres password=super-secret dbname=postgres sslmode=disable",
		m.PGPort)
}
