package operate

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestStandaloneGuide runs the commands of docs/tasks/standalone.md in order, on a server with Debian's layout. They
// convert the server, add a replica, switch over and back, and undo the conversion.
func TestStandaloneGuide(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/tasks/standalone.md")
	require.NoError(t, err)
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastTimes, MaxConnections: 200,
		ExtraConfig: fastCopy})
	pg1, pg2 := c.Nodes[0], c.Nodes[1]
	for _, d := range c.Nodes {
		d.ReplaceInConfig("    rewind: {username: rewinder, password: rew-secret}\n", "")
	}
	etc := filepath.Join(c.RootDir, "etc")
	paths := strings.NewReplacer("/etc/pgregent/pg1.yml", pg1.ConfigFile, "/etc/postgresql/15/main", etc,
		"/var/lib/postgresql/15/main", pg1.DataDir)

	shell := func(line string) (string, error) {
		password := "super-secret\n"
		if strings.HasPrefix(line, "createuser") {
			password = "rep-secret\n"
		}
		// Without a terminal, password prompts read standard input. As a group leader, setsid forks and stays in this
		// session, so the harness does not reap it as an orphan.
		cmd := exec.CommandContext(t.Context(), "setsid", "--wait", "sh", "-ec", paths.Replace(line))
		cmd.Dir, cmd.Stdin = c.RootDir, strings.NewReader(password+password)
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Env = append(os.Environ(), "PATRONICTL_CONFIG_FILE="+pg1.ConfigFile,
			"PGHOST="+c.RootDir, "PGPORT="+strconv.Itoa(pg1.PGPort), "PGUSER=postgres",
			"PATH="+filepath.Dir(rig.ProgramPath("pgregent"))+":"+c.PGBinDir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	run := func(line string) string {
		out, err := shell(line)
		require.NoError(t, err, "%s\n%s", line, out)
		t.Logf("%s\n%s", line, out)
		return out
	}
	const (
		start = "pg_ctl start -D /etc/postgresql/15/main -l standalone.log"
		stop  = "pg_ctl stop -D /var/lib/postgresql/15/main"
		state = "SELECT concat_ws(' ', note, current_setting('work_mem'), current_setting('max_connections')) FROM kept"
		want  = "standalone 7MB 200"
	)

	run(`initdb --no-sync -U postgres --auth-local=trust --auth-host=scram-sha-256 /var/lib/postgresql/15/main
		mkdir -p /etc/postgresql/15/main/conf.d
		cd /var/lib/postgresql/15/main
		mv postgresql.conf pg_hba.conf pg_ident.conf /etc/postgresql/15/main
		echo 'work_mem = 7MB' > /etc/postgresql/15/main/conf.d/tuning.conf`)
	require.NoError(t, os.WriteFile(filepath.Join(etc, "postgresql.conf"), fmt.Appendf(nil, `data_directory = '%[1]s'
hba_file = '%[2]s/pg_hba.conf'
ident_file = '%[2]s/pg_ident.conf'
external_pid_file = '%[3]s/15-main.pid'
unix_socket_directories = '%[3]s'
port = %[4]d
max_connections = 200
include_dir = 'conf.d'
`, pg1.DataDir, etc, c.RootDir, pg1.PGPort), 0o600))
	t.Cleanup(func() {
		// The test's context is already canceled, and the server may be stopped.
		_ = exec.Command(filepath.Join(c.PGBinDir, "pg_ctl"), "stop", "-m", "immediate", "-D", pg1.DataDir).Run()
	})
	run(start)
	run(`psql -c "CREATE TABLE kept AS SELECT 'standalone' AS note"`)

	for _, m := range regexp.MustCompile(`(?m)^ {4,}[$#] (.+)$`).FindAllStringSubmatch(string(guide), -1) {
		switch line := m[1]; line {
		case "systemctl mask --now postgresql@15-main":
			run(stop)
		case "systemctl unmask postgresql@15-main && systemctl start postgresql@15-main":
			run(start)
		case "systemctl enable --now pgregent@pg1":
			pg1.Start()
			rig.Eventually(t, stateTimeout, "pg1 is the primary", pg1.IsPrimary)
			require.Equal(t, want, value(pg1, state))
		case "systemctl enable --now pgregent@pg2":
			pg2.Start()
			c.AwaitHealthy(2 * stateTimeout)
			require.Equal(t, want, value(pg2, state))
		case "systemctl disable --now pgregent@pg2":
			pg2.Stop()
			rig.Eventually(t, stateTimeout, "pg2 can be removed", func() bool {
				_, err := shell("pgregent member remove pg2 --dry-run")
				return err == nil
			})
		case "systemctl disable --now pgregent@pg1":
			pg1.Stop()
		default:
			if strings.Contains(line, "switchover") {
				rig.Eventually(t, stateTimeout, "a switchover is possible", func() bool {
					_, err := shell(line + " --dry-run")
					return err == nil && c.Healthy()
				})
			}
			out := run(line)
			if strings.Contains(line, "dconfig") {
				require.Regexp(t, `max_connections +\| 200`, out)
			}
			if strings.Contains(line, "switchover") {
				c.AwaitHealthy(stateTimeout)
			}
		}
	}
	require.False(t, pg1.Running(), "the guide ends with a standalone server")
	sql(t, pg1, "UPDATE kept SET note = note")
	require.Equal(t, want, value(pg1, state))
	require.Equal(t, "0", value(pg1, "SELECT count(*)::text FROM pg_replication_slots"))
}
