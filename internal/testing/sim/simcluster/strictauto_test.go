package simcluster

import (
	"testing"
)

// newDrill returns a drill without a kill on a cluster that has settled.
func newDrill(t *testing.T, clusterCommand string) *drill {
	d := &drill{t: t, scenario: NewScenario(Options{}, true)}
	d.do("model writes=1s", clusterCommand, "run 10s")
	t.Cleanup(d.world().Close)
	return d
}

// requireCommitsWait lets more time pass than any wait for a standby takes, and checks whether the commits of the primary wait.
func (d *drill) requireCommitsWait(name string, want bool) {
	d.t.Helper()
	d.do("run 90s")
	pg := d.world().Node(name).pg
	d.require(pg.isPrimary, "%s is not the primary", name)
	d.require(pg.acks.Count > 0 == want, "synchronous_standby_names of %s is %q", name, pg.text)
}

const autoCluster = externalCluster + " synchronous_mode_strict=auto"

func TestOnlyMemberCommitsAlone(t *testing.T) {
	d := newDrill(t, "cluster a"+initSettings)
	d.requireCommitsWait("a", false)
	d.do("kill a", "restart a")
	d.requireCommitsWait("a", false)
}

func TestLeaderThatHadStandbyDoesNotCommitAlone(t *testing.T) {
	const emptyKey = "cluster a@east b@west c@west early=on synchronous_mode=quorum synchronous_mode_strict=auto"
	const excludeBoth = "set synchronous_cross_site=local_only"
	for _, c := range []struct {
		name, cluster, leader string
		faults                []string
	}{
		{"standbys lost", autoCluster, "a", []string{"kill b", "kill c"}},
		{"standbys stopped", autoCluster, "a", []string{"stop b", "run 20s", "stop c"}},
		{"leader rebooted", autoCluster, "a", []string{"kill b", "kill c", "run 30s", "kill a", "restart a"}},
		{"failover of two", "cluster a b synchronous_mode=on synchronous_mode_strict=auto", "b", []string{"kill a"}},
		{"no voter in the key", emptyKey, "a", []string{excludeBoth}},
		{"no voter in the key, leader rebooted", emptyKey, "a", []string{excludeBoth, "run 20s", "kill a", "restart a"}},
		{"key deleted", autoCluster, "a", []string{"kill b", "kill c", "run 30s", "delete sync"}},
		{"list of members deleted", autoCluster, "a", []string{"kill b", "kill c", "run 1h", "delete seen_members"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDrill(t, c.cluster)
			d.do(c.faults...)
			d.requireCommitsWait(c.leader, true)
			d.do("set synchronous_mode_strict=false")
			d.requireCommitsWait(c.leader, false)
		})
	}
}

func TestRemovalOfLastStandbyEndsStrictMode(t *testing.T) {
	d := newDrill(t, autoCluster)
	d.do("kill b", "kill c", "run 90s")
	d.complete("remove-member a b")
	d.requireCommitsWait("a", true)
	d.complete("remove-member a c")
	d.requireCommitsWait("a", false)
	d.do("kill a", "restart a")
	d.requireCommitsWait("a", false)

	d.do("restart b", "run 60s", "kill b")
	d.requireCommitsWait("a", true)
}
