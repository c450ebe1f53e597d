package ctl_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
)

// TestMemberRemove in internal/agent checks the leader's part, and TestMembersGuide in test/e2e/operate checks both.
func TestMemberRemove(t *testing.T) {
	f := newFixture(t)
	f.input = "y\n"
	f.afterRead = func() {
		if strings.Contains(f.get(cluster.KeyMemberRemoval), `"pg3"`) {
			f.commit(dcs.Delete(cluster.KeyMemberRemoval), dcs.Put("status", []byte(`{"retain_slots":["pg1","pg2"]}`)))
		}
	}
	out, err := f.run("member remove demo pg3")
	require.NoError(t, err)
	require.Contains(t, out, "[y/N]")
	require.NotContains(t, f.get("status"), "pg3")
}

func TestMemberRemoveWaitsForKeyOfStoppedMember(t *testing.T) {
	f := newFixture(t)
	f.put("members/pg3", `{"state":"stopped","api_url":"http://127.0.0.1:1/patroni"}`)
	f.afterRead = func() { f.commit(dcs.Delete("members/pg3")) }
	out, err := f.run("member remove pg3 --dry-run")
	require.NoError(t, err)
	require.Contains(t, out, "Waiting for")
}

func TestMemberRemoveRefusals(t *testing.T) {
	for _, c := range []struct {
		args, want string
		arrange    func(*fixture)
	}{
		{"pg1 --force", "it is the leader", nil},
		{"pg2 --force", "it is running", nil},
		{"PG2 --force", "also that of member pg2", nil},
		{"pg9 --force", "no record of it", nil},
		{"pg3", "nothing was changed", nil},
		{"pg3", "Aborted", func(f *fixture) { f.input = "n\n" }},
		{"pg3 --force", "no leader", func(f *fixture) { f.commit(dcs.Delete("leader")) }},
		{"pg3 --force", "paused", func(f *fixture) { f.put("config", `{"pause":true}`) }},
		{"pg3 --force", "does not run pgregent", func(f *fixture) { f.put("members/pg1", `{"role":"primary"}`) }},
		{"pg3 --force", "removal of pg4", func(f *fixture) { f.put(cluster.KeyMemberRemoval, `{"format":1,"state":"running","member":"pg4"}`) }},
		{"pg3 --force", "has rejoined", func(f *fixture) { f.afterRead = func() { f.put("members/pg3", "{}") } }},
		{"pg3 --force", "still streaming from pg1", func(f *fixture) {
			f.respond = func(string, string) (int, string) {
				return http.StatusOK, `{"format":1,"state":"running","replication":[{"application_name":"pg3","state":"streaming"}]}`
			}
		}},
	} {
		f := newFixture(t)
		if c.arrange != nil {
			c.arrange(f)
		}
		before := f.get(cluster.KeyMemberRemoval)
		_, err := f.run("member remove " + c.args)
		require.ErrorContains(t, err, c.want)
		require.Equal(t, before, f.get(cluster.KeyMemberRemoval), c.want)
	}
}
