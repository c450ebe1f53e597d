package fence

import (
	"slices"
	"strings"
)

// updateGuarantee updates the fields of State that describe the active fencing mechanisms, their guarantee and their
// problems.
func (g *guard) updateGuarantee() {
	s, p := &g.state, g.rules.State().Postmaster
	s.Mechanisms = nil
	add := func(r Mechanism, active bool) {
		if active {
			s.Mechanisms = append(s.Mechanisms, r)
		}
	}
	foreign := p.Running && p.Adopted
	namespace := g.options.PIDNamespace && !foreign
	add(MechanismDeadline, !unguarded)
	add(MechanismKernelTimer, !unguarded && g.kernel.ready && !foreign)
	add(MechanismCgroup, g.cgroup != nil && !foreign)
	add(MechanismAdmission, g.admission.active())
	add(MechanismPIDNamespace, namespace)
	add(MechanismWatchdog, g.watchdog.active())
	s.Bounded = !unguarded && g.kernel.ready && !foreign
	switch {
	case unguarded:
		s.Guarantee = "none: this guard was built without its fence, for tests"
	case foreign:
		s.Guarantee = "a primary stops by the deadline as long as the guard runs; the guard did not start PostgreSQL, so nothing stops it if the guard is killed or frozen"
	case !g.kernel.ready:
		s.Guarantee = "a primary stops by the deadline as long as the guard runs; the kernel timer is unavailable, so nothing stops it if the guard is frozen"
	case namespace:
		s.Guarantee = "nothing is acknowledged after the deadline, whatever is killed or frozen"
	case g.admission.active():
		s.Guarantee = "nothing is acknowledged over TCP after the deadline, whatever is killed or frozen; over a socket file, when agent, guard and postmaster are all killed or frozen, open sessions may go on"
	default:
		s.Guarantee = "nothing is acknowledged after the deadline; only when agent, guard and postmaster are all killed or frozen, open sessions may go on"
	}
	s.Problem = strings.Join(slices.DeleteFunc([]string{g.problems.kernel, g.problems.cgroup, g.problems.admission,
		g.problems.watchdog, g.problems.atRest, g.problems.addresses},
		func(p string) bool { return p == "" }), "; ")
}

// problemSet holds, for each mechanism, the reason why it is not active.
type problemSet struct{ kernel, cgroup, admission, watchdog, atRest, addresses string }

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
