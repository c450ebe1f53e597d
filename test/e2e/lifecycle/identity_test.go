package lifecycle

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// runProgram runs a program to its end, and returns its output and exit status.
func runProgram(t *testing.T, args ...string) (string, int) {
	cmd := exec.CommandContext(t.Context(), "timeout", append([]string{fmt.Sprint(initrig.Timeout.Seconds())}, args...)...)
	out, err := cmd.CombinedOutput()
	require.NotNil(t, cmd.ProcessState, "%v", err)
	return string(out), cmd.ProcessState.ExitCode()
}

func requireProgram(t *testing.T, args ...string) string {
	t.Helper()
	out, status := runProgram(t, args...)
	require.Zero(t, status, out)
	return out
}

// exitNotMember is the daemon's exit status after which systemd does not restart it.
const exitNotMember = 78

// TestCopyOfMember starts copies of the only synchronous standby while the original is off, so that no name check or
// occupied port or slot can stop them.
//
//make:ci
func TestCopyOfMember(t *testing.T) {
	g := newGuide(t, 2, "--set", "ttl=60", "--set", "synchronous_mode_strict=true")
	pg1, pg2 := g.Members[0], g.Members[1]
	g.Join("witness", "--witness")
	pg2.Stop()
	clone := g.NewMember("pg2")
	requireProgram(t, "cp", "-a", pg2.Dir, clone.Dir)
	config, err := os.ReadFile(pg2.Config)
	require.NoError(t, err)

	t.Run("started manually", func(t *testing.T) {
		// Every file that the copy's configuration refers to exists, including the original's password file.
		pgCtl, data, log := filepath.Join(g.BinDir, "pg_ctl"), clone.Dir+"/data", clone.Dir+"/manual.log"
		requireProgram(t, pgCtl, "start", "-D", data, "-l", log, "-o", "-p "+strconv.Itoa(clone.PGPort))
		defer requireProgram(t, pgCtl, "stop", "-D", data)
		var text []byte
		rig.Eventually(t, initrig.Timeout, "the WAL receiver has tried to connect", func() bool {
			text, _ = os.ReadFile(log)
			return strings.Contains(string(text), "started-by-pgregent") || strings.Contains(string(text), "started streaming")
		})
		require.NotContains(t, string(text), "started streaming")
		pg1.AwaitValue("SELECT count(*) FROM pg_stat_replication", "0")
	})

	for name, edit := range map[string]*strings.Replacer{
		"with the original's credential":   strings.NewReplacer(pg2.Dir+"/data", clone.Dir+"/data"),
		"with a copy of the credential":    strings.NewReplacer(pg2.Dir, clone.Dir),
		"with another member's credential": strings.NewReplacer(pg2.Dir+"/pki", pg1.Dir+"/pki", pg2.Dir, clone.Dir),
	} {
		t.Run(name, func(t *testing.T) {
			require.NoError(t, os.WriteFile(clone.Config, []byte(edit.Replace(string(config))), 0o600))
			out, status := runProgram(t, rig.ProgramPath("pgregent"), "run", clone.Config)
			require.Equal(t, exitNotMember, status, out)
			require.Contains(t, out, "member claim")
			require.Empty(t, clone.PIDs())
		})
	}

	t.Run("on a clone of the machine", func(t *testing.T) {
		if out, status := runProgram(t, onMachine(t, "02:00:00:00:00:01", "true")...); status != 0 {
			t.Skip("user namespaces are unavailable: ", out)
		}
		pgregent := rig.ProgramPath("pgregent")
		requireProgram(t, onMachine(t, "02:00:00:00:00:01", pgregent, "member", "claim", "--force", "-c", pg2.Config)...)
		out, status := runProgram(t, onMachine(t, "02:00:00:00:00:02", pgregent, "run", pg2.Config)...)
		require.Equal(t, exitNotMember, status, out)
		require.Contains(t, out, "02:00:00:00:00:01")
		require.Empty(t, pg2.PIDs())
	})

	// A member that was really moved continues after the operator has confirmed that.
	require.NoError(t, os.Rename(pg2.Dir+"/data", pg2.Dir+"/moved"))
	moved := strings.Replace(string(config), pg2.Dir+"/data\n", pg2.Dir+"/moved\n", 1)
	require.NoError(t, os.WriteFile(pg2.Config, []byte(moved), 0o600))
	g.requireRefused(pg2, "no input for the prompt", "member", "claim")
	g.follow("Move a member")
	g.Exec("INSERT INTO t VALUES ('moved')")
	g.awaitNotes(pg2, "moved")
}

// onMachine returns a command line that runs a program with this machine's disks and another network adapter.
func onMachine(t *testing.T, address string, args ...string) []string {
	adapters := t.TempDir()
	require.NoError(t, os.MkdirAll(adapters+"/eth0/device", 0o700))
	require.NoError(t, os.WriteFile(adapters+"/eth0/address", []byte(address+"\n"), 0o600))
	require.NoError(t, os.WriteFile(adapters+"/eth0/addr_assign_type", []byte("0\n"), 0o600))
	return append([]string{"unshare", "--map-current-user", "--mount", "--keep-caps",
		"sh", "-c", `mount --bind "$0" /sys/class/net && exec "$@"`, adapters}, args...)
}

// TestPatronictlAccess runs the real patronictl with the certificates of a data member, a witness and removed members.
func TestPatronictlAccess(t *testing.T) {
	program := rig.PatroniPath(t, "patronictl")
	g := newGuide(t, 2, "--set", "ttl=60")
	pg1, pg2 := g.Members[0], g.Members[1]
	witness := g.Join("witness", "--witness")
	patronictl := func(client, server *initrig.Member, args ...string) []string {
		file := filepath.Join(t.TempDir(), "patronictl.yml")
		// use_proxies keeps it on the witness's server. Otherwise it discovers all members.
		require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "scope: main\n"+
			"etcd3: {host: %q, use_proxies: %t, protocol: https, cacert: %s, cert: %s, key: %s}\n"+
			"ctl: {cacert: %[3]s, certfile: %[4]s, keyfile: %[5]s}\n", etcdAddress(server), server.Witness,
			client.PKIFile("ca.crt"), client.PKIFile("member.crt"), client.PKIFile("member.key")), 0o600))
		return append([]string{program, "-c", file}, args...)
	}
	requireRefused := func(reason string, args []string) {
		t.Helper()
		out, status := runProgram(t, args...)
		require.NotZero(t, status, out)
		require.Contains(t, out, reason)
	}
	requireProgram(t, patronictl(pg2, witness, "edit-config", "--force", "-s", "max_timelines_history=7")...)
	requireRefused("Config modification aborted", patronictl(witness, pg1, "edit-config", "--force", "-s", "max_timelines_history=8"))
	g.requireRefused(witness, "cannot change the DCS", "edit-config", "--force", "-s", "max_timelines_history=9")
	require.Contains(t, requireProgram(t, patronictl(witness, pg1, "show-config")...), "max_timelines_history: 7")
	requireProgram(t, patronictl(pg1, pg1, "switchover", "--candidate", "pg2", "--force")...)
	require.Same(t, pg2, g.AwaitHealthy())

	unstarted := g.NewMember("unstarted")
	unstarted.StartJoin("--witness", "--no-start")
	require.Zero(t, unstarted.Wait())
	for _, m := range []*initrig.Member{unstarted, witness} {
		pg1.Run("member", "remove", m.Name, "--force")
		g.requireRefused(m, "does not belong to a current member", "show-config")
	}
	require.Equal(t, exitNotMember, witness.Wait())
	g.requireRefused(witness, "join --witness", "member", "rejoin", "--server", etcdAddress(pg1))
	g.Join("witness", "--witness")
	// patronictl reports any denied permission as a missing password.
	requireRefused("authentication is not possible", patronictl(witness, pg1, "list"))
}
