package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
)

// interruptionKind is what a planned operation does to the server of one member.
type interruptionKind int

const (
	restarted interruptionKind = iota + 1 // it returns in the same role
	demoted                               // it returns as a standby of another leader
	upgraded                              // it returns as another database system
)

const (
	// inspectionTimeout limits the time by which an unreachable member delays a plan.
	inspectionTimeout = 3 * time.Second
	// maxListedTransactions is the number of long transactions that are named for one member.
	maxListedTransactions = 5
)

// impactWarnings names what an operation will end. plan is keyed by member. A warning never stops
// the operation, which may be the remedy for a server that cannot be inspected.
func (p Planner) impactWarnings(ctx context.Context, c cluster.Cluster, plan map[string]interruptionKind) []string {
	warnings := parallel.Map(c.Members, func(m cluster.Member) (texts []string) {
		reconnects := m.Name != c.Leader.Name && (plan[m.Name] != 0 || plan[c.Leader.Name] != 0)
		if reconnects && m.ApplyDelay > 0 {
			texts = []string{fmt.Sprintf("%s will not stream for up to %v, because it first replays the WAL that "+
				"recovery_min_apply_delay holds back", m.Name, m.ApplyDelay)}
		}
		if plan[m.Name] != 0 {
			texts = slices.Concat(texts, describePendingChanges(m), p.fetchImpactWarnings(ctx, c, m, plan[m.Name]))
		}
		return texts
	})
	return slices.Concat(warnings...)
}

// fetchImpactWarnings returns a sentence for each dependent of a member that the interruption affects.
func (p Planner) fetchImpactWarnings(ctx context.Context, c cluster.Cluster, m cluster.Member, how interruptionKind) []string {
	ctx, cancel := context.WithTimeout(ctx, inspectionTimeout)
	defer cancel()
	inspection, err := p.Inspect(ctx, m)
	d := inspection.Dependents
	if d == nil {
		return []string{fmt.Sprintf("it is unknown which slots, replication clients and transactions on %s are affected: %v",
			m.Name, cmp.Or(err, errors.New("its agent does not report them")))}
	}
	return slices.Concat(
		describeLostSlots(c, m.Name, d.Slots, how),
		describeReplicationClients(c, m.Name, d.Receivers, how),
		describeTransactions(m.Name, d.Transactions),
		describeClients(m.Name, d.Clients, m.Name == c.Leader.Name))
}

// describeClients counts the ordinary sessions of the primary. Only a proxy can tell which of its own it can move.
func describeClients(member string, count int, isLeader bool) []string {
	if count == 0 || !isLeader {
		return nil
	}
	return []string{fmt.Sprintf("the client sessions on %s (%d) will be closed unless a proxy moves them; "+
		"`pgregent proxy status` counts those that it cannot move", member, count)}
}

func describeLostSlots(c cluster.Cluster, member string, slots []feature.DependentSlot, how interruptionKind) (texts []string) {
	onLeader := member == c.Leader.Name
	for _, slot := range slots {
		declaration := dynconfig.PermanentSlot{Database: slot.Database, Plugin: slot.Plugin}
		_, isBlocked := c.Status.LogicalSlots.Blocked[slot.Name] // The next leader blocks it too.
		switch {
		case isBlocked && how != upgraded:
		case c.IsPermanentOrMemberSlot(slot.Name), slot.Name == postgres.ArchiveSlot, slotname.IsInternal(slot.Name):
		case declaration.Logical() && followsLeader(c, slot.Name, onLeader):
		case how != upgraded && slices.Contains(c.Status.FollowedSlots, slot.Name) && !c.HasPatroniMember():
		case how == upgraded && declaration.Logical(): // The primary's are kept, and the preflight checks name the others.
		case how == restarted && (onLeader || standbyKeepsUndeclaredSlot(c, slot)):
		default:
			texts = append(texts, fmt.Sprintf("replication slot %q on %s is not listed in slots and will not be preserved, so its "+
				"consumer cannot resume; to declare it, run `%s`", slot.Name, member, declaration.EditConfigCommandLine(slot.Name)))
		}
	}
	return texts
}

// followsLeader reports whether a logical slot survives without being declared. The leader publishes the exceptions, so a slot
// that it has not published yet counts. A Patroni member keeps no copy.
func followsLeader(c cluster.Cluster, slot string, onLeader bool) bool {
	_, isCopy := c.Status.LogicalSlots.Followed[slot]
	return isCopy && !onLeader || onLeader && !c.HasPatroniMember() && !slices.Contains(c.Status.UndeclaredSlots, slot)
}

// standbyKeepsUndeclaredSlot reports whether a standby keeps an undeclared slot while its consumer is disconnected.
func standbyKeepsUndeclaredSlot(c cluster.Cluster, d feature.DependentSlot) bool {
	if d.Plugin == "" {
		return true // except with Patroni's defaults, which only the member knows of
	}
	slot := postgres.Slot{Name: d.Name, Type: "logical", Database: d.Database, Plugin: d.Plugin}
	ignores := func(m dynconfig.IgnoredSlotPattern) bool { return slot.Matches(postgres.SlotMatch(m)) }
	return !d.Active || slices.ContainsFunc(c.Config.IgnoreSlots, ignores)
}

func describeReplicationClients(c cluster.Cluster, member string, receivers []feature.Session, how interruptionKind) (texts []string) {
	consequence := map[interruptionKind]string{
		restarted: "will be disconnected until the restart has ended",
		demoted:   "will be disconnected, and finds the new leader only if its connection string leads there",
		upgraded:  "cannot follow the upgrade and must be created again",
	}[how]
	for _, r := range receivers {
		isMember := func(m cluster.Member) bool { return postgres.ApplicationName(m.Name) == r.ApplicationName }
		switch {
		case r.Backup:
			texts = append(texts, fmt.Sprintf("a base backup from %s (%s) will fail", member, describeSession(r)))
		case slices.Contains(c.Status.RetainSlots, slotname.ForMember(r.ApplicationName)): // a member, whose agent may be down
		case !slices.ContainsFunc(c.Members, isMember):
			texts = append(texts, fmt.Sprintf("a standby cluster or other client that streams from %s (%s) %s", member,
				describeSession(r), consequence))
		}
	}
	return texts
}

func describeTransactions(member string, transactions []feature.Session) (texts []string) {
	for i, t := range transactions {
		if i == maxListedTransactions {
			return append(texts, fmt.Sprintf("further long transactions on %s will be rolled back: %d", member, len(transactions)-i))
		}
		texts = append(texts, fmt.Sprintf("a transaction that has been open for %s in database %q on %s (%s) will be rolled back",
			humanize.Duration(time.Duration(t.Seconds)*time.Second), t.Database, member, describeSession(t)))
	}
	return texts
}

func describeSession(s feature.Session) string {
	return fmt.Sprintf("PID %d, user %q, application %q, client %s", s.PID, s.User, s.ApplicationName, cmp.Or(s.ClientAddr, "local"))
}

// interruptionOfAll returns the plan of an operation that does the same to each of the members.
func interruptionOfAll(members []cluster.Member, how interruptionKind) map[string]interruptionKind {
	plan := map[string]interruptionKind{}
	for _, m := range members {
		plan[m.Name] = how
	}
	return plan
}

// describePendingChanges names the pending parameter changes after which something that applications use may be gone.
func describePendingChanges(m cluster.Member) (texts []string) {
	for _, name := range slices.Sorted(maps.Keys(m.PendingRestartReason)) {
		change := m.PendingRestartReason[name]
		var isLoss bool
		switch name {
		case "port", "listen_addresses", "unix_socket_directories", "hba_file", "ident_file":
			isLoss = true
		case "wal_level":
			isLoss = change.Old == "logical"
		case "shared_preload_libraries":
			isSeparator := func(r rune) bool { return r == ',' || r == ' ' || r == '"' }
			kept := strings.FieldsFunc(change.New, isSeparator)
			isLoss = slices.ContainsFunc(strings.FieldsFunc(change.Old, isSeparator), func(l string) bool { return !slices.Contains(kept, l) })
		case "max_connections", "max_prepared_transactions":
			before, _ := strconv.Atoi(change.Old)
			after, _ := strconv.Atoi(change.New)
			isLoss = after < before
		}
		if isLoss {
			texts = append(texts, fmt.Sprintf("%s changes from %q to %q on %s, so applications that rely on the old value fail",
				name, change.Old, change.New, m.Name))
		}
	}
	return texts
}

// UpgradeImpact names what a major upgrade will end.
func (p Planner) UpgradeImpact(ctx context.Context, c cluster.Cluster) []string {
	return p.impactWarnings(ctx, c, interruptionOfAll(c.Members, upgraded))
}

// demotionWarnings names what ends with the current primary.
func (p Planner) demotionWarnings(ctx context.Context, c cluster.Cluster) []string {
	warnings := slices.Concat(AbandonmentWarnings(c), p.impactWarnings(ctx, c, map[string]interruptionKind{c.Leader.Name: demoted}))
	if c.Backups.Status.ReadOnly && c.Leader.Name != "" {
		// A new leader archives only WAL that it has, and a member that joins receives none from before its base backup.
		warnings = append(warnings, fmt.Sprintf("the cluster does not archive yet, and the WAL that %s has kept will "+
			"never be archived, so the time from the restore to the next backup will not be restorable; to avoid that, first run "+
			"`pgregent backup enable --original-is-gone`", c.Leader.Name))
	}
	return warnings
}

// AbandonmentWarnings returns a warning for each operation in progress that a pause or a change of leader would end.
func AbandonmentWarnings(c cluster.Cluster) (warnings []string) {
	if c.Restore.Cancelable() {
		warnings = append(warnings, "the restore in place that is in progress is abandoned, and must be started again")
	}
	if c.Upgrade.State == cluster.UpgradePreflight {
		warnings = append(warnings, "the major upgrade that is in progress is abandoned, and must be started again")
	}
	return warnings
}

// logicalSlotWarnings names the logical slots of which the candidate of the request f has no ready copy.
func logicalSlotWarnings(c cluster.Cluster, f cluster.Failover, candidate string, statuses []api.PollResult) (warnings []string) {
	status, _ := StatusOf(candidate, statuses)
	var awaited, unready []string
	for _, name := range status.UnreadyLogicalSlots(c) {
		if f.Leader != "" && c.Status.LogicalSlots.Followed[name].Plugin != "" {
			awaited = append(awaited, name)
		} else {
			unready = append(unready, name)
		}
	}
	warn := func(format string, names []string) {
		if len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf(format, candidate, strings.Join(humanize.FirstItems(names, 10), ", ")))
		}
	}
	warn("consumers of logical slots may be unable to resume, because %s has no ready copy of %s", unready)
	warn("the switchover waits until %s has a ready copy of logical slot %s, and is refused if its consumer does not catch up", awaited)
	return warnings
}
