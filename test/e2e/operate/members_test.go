package operate

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestMembersGuide runs the commands of docs/tasks/members.md in order. They add a third member, remove it, and let it
// rejoin.
func TestMembersGuide(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/tasks/members.md")
	require.NoError(t, err)
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastTimes, ExtraConfig: fastCopy})
	c.StartAll()
	c.AwaitReady()
	others, pg3 := slices.Clone(c.Nodes), c.NewNode("pg3")
	c.Nodes = append(c.Nodes, pg3)

	shell := func(line string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec",
			strings.ReplaceAll(line, "/etc/pgregent/pg3.yml", pg3.ConfigFile))
		cmd.Stdin = strings.NewReader("y\n")
		cmd.Env = append(os.Environ(), "PATRONICTL_CONFIG_FILE="+others[0].ConfigFile, "PGPASSWORD=super-secret",
			"PATH="+filepath.Dir(rig.ProgramPath("pgregent"))+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	awaitSlots := func(count string) {
		for _, d := range others {
			rig.Eventually(t, stateTimeout, d.Name+" has "+count+" slots for pg3", func() bool {
				return value(d, "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = 'pg3'") == count
			})
		}
	}
	retained := func() bool {
		var status struct {
			Slots []string `json:"retain_slots"`
		}
		key, err := c.Store.Get("status")
		return err == nil && json.Unmarshal([]byte(key.Value), &status) == nil && slices.Contains(status.Slots, "pg3")
	}

	removed := false
	for _, m := range regexp.MustCompile(`(?m)^ {4,}[$#] (.+)$`).FindAllStringSubmatch(string(guide), -1) {
		switch line := m[1]; line {
		case "systemctl enable --now pgregent@pg3":
			pg3.Start()
			c.AwaitReady()
			awaitSlots("1")
			rig.Eventually(t, stateTimeout, "the leader retains the slot", retained)
		case "systemctl disable --now pgregent@pg3":
			out, err := shell("pgregent member remove pg3 --force")
			require.Error(t, err, out)
			pg3.Stop()
			rig.Eventually(t, stateTimeout, "pg3 is reported as missing and can be removed", func() bool {
				list, _ := shell("pgregent list")
				_, err := shell("pgregent member remove pg3 --dry-run")
				return strings.Contains(list, "member remove") && err == nil
			})
			awaitSlots("1")
		default:
			out, err := shell(line)
			require.NoError(t, err, "%s\n%s", line, out)
			t.Logf("%s\n%s", line, out)
			if strings.Contains(line, "member remove") {
				removed = true
				awaitSlots("0")
				rig.Eventually(t, stateTimeout, "list no longer mentions pg3", func() bool {
					list, err := shell("pgregent list")
					return err == nil && !strings.Contains(list, "pg3")
				})
			}
		}
	}
	require.True(t, removed)
	require.True(t, pg3.Running(), "the guide ends with the member's return")
}
