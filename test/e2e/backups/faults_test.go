package backups

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestRestoresAfterFaults injects faults into a cluster that is under load and is backed up, expired and tested every few
// seconds, and upgrades it halfway. Restores to random times in the advertised ranges must then have exactly the commits of the
// cluster's history up to that time.
//
// PROVE=full injects 200 faults and restores 50 times, and PROVE=short (the default) 12 and 5. FAULTS=n and RESTORES=n override
// the numbers, and SEED=n repeats earlier random choices.
func TestRestoresAfterFaults(t *testing.T) {
	faults, restores := 12, 5
	if os.Getenv("PROVE") == "full" {
		faults, restores = 200, 50
	}
	faults, restores = numberFromEnv(t, "FAULTS", faults), numberFromEnv(t, "RESTORES", restores)
	seed := numberFromEnv(t, "SEED", rand.IntN(1e9))
	t.Logf("SEED=%d", seed)
	newBinDir := postgrestest.BinDir(t, "17")
	rng := rand.New(rand.NewPCG(uint64(seed), 0))

	f := newFaultBed(t)
	var deck []backupFault // Every kind is drawn before any is drawn again.
	for round := range faults {
		if round == faults/2 {
			f.inject(backupFault{"major upgrade", func(f *faultBed) { f.upgrade(newBinDir) }})
			continue
		}
		if len(deck) == 0 {
			deck = backupFaults()
			rng.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		f.inject(deck[0])
		deck = deck[1:]
	}
	status := f.settle()
	f.report(status)
	for i := range restores {
		f.checkRestore(f.chooseTarget(rng, status.Ranges, i))
	}
}

func numberFromEnv(t *testing.T, name string, otherwise int) int {
	t.Helper()
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	require.NoError(t, err, name)
	return n
}

// faultBed is a cluster with backups, under load.
type faultBed struct {
	t          *testing.T
	c          *initrig.Cluster
	repository string
	leader     *initrig.Member
	writer     *commitWriter
	jobs       *jobWatcher

	began, upgradedAt time.Time
	injected          []injectedFault
	seenBackups       map[string]bool // by label
	// history holds the commit time of every row that the cluster has kept, by ID. lost holds when the other acknowledged rows
	// were acknowledged.
	history map[int64]time.Time
	lost    []time.Time
}

type injectedFault struct {
	name string
	at   time.Time
}

func newFaultBed(t *testing.T) *faultBed {
	if os.Getenv("PGREGENT_PGBACKREST") == "" {
		t.Skip("PGREGENT_PGBACKREST is not set; .ci/deps installs the newest pgBackRest")
	}
	c := initrig.New(t)
	f := &faultBed{t: t, c: c, repository: filepath.Join(c.RootDir, "repository"), seenBackups: map[string]bool{}, history: map[int64]time.Time{}}
	require.NoError(t, os.Mkdir(f.repository, 0o700))
	installed, err := exec.LookPath("pgbackrest")
	require.NoError(t, err)
	f.installBackRest(installed)
	t.Setenv("PATH", c.RootDir+":"+os.Getenv("PATH"))
	// A failover that loses WAL loses at least a segment.
	first := c.Init("pg1", "--set", "postgresql.parameters.track_commit_timestamp=on", "--set", "maximum_lag_on_failover=1073741824")
	c.Exec("CREATE TABLE commits (id bigint PRIMARY KEY)") // It must exist at every restorable time.
	first.Run("backup", "enable", f.repository, "--force")
	c.Join("pg2")
	c.Join("pg3")
	f.leader = c.AwaitHealthy()
	f.setPolicy("--interval", "3s", "--full-interval", "15s", "--test-interval", "15s")
	f.writer = startCommitWriter(t, c)
	f.jobs = startJobWatcher(t, c.RootDir)
	f.began = time.Now()
	return f
}

// installBackRest makes a program the pgBackRest of all members.
func (f *faultBed) installBackRest(program string) {
	link := filepath.Join(f.c.RootDir, "pgbackrest")
	require.NoError(f.t, os.Symlink(program, link+".new"))
	require.NoError(f.t, os.Rename(link+".new", link))
}

// inject runs a fault, and waits until the cluster has recovered from it.
func (f *faultBed) inject(fault backupFault) {
	f.t.Helper()
	// The oldest quarter of the run expires, but never the time just before the upgrade.
	expiring := time.Since(f.began) / 4
	if !f.upgradedAt.IsZero() {
		expiring = min(expiring, f.upgradedAt.Sub(f.began)/2)
	}
	f.setRetention(max(time.Since(f.began)-expiring, 20*time.Second))

	began, victim := time.Now(), f.leader.Name
	f.injected = append(f.injected, injectedFault{fault.name, began})
	fault.inject(f)
	f.heal()
	f.t.Logf("%d. %s %s on %s: %s is the leader after %v", len(f.injected), began.Format("15:04:05.000"), f.injected[len(f.injected)-1].name,
		victim, f.leader.Name, time.Since(began).Round(time.Millisecond))
	require.Empty(f.t, f.jobs.overlaps(), "backups and expiries must run one at a time")
}

// heal starts the members that are down, and waits for two standbys and for commits.
func (f *faultBed) heal() {
	f.t.Helper()
	for _, m := range f.c.Members {
		if !m.Running() {
			m.Start()
		}
	}
	// The DCS can still show the state from before the fault.
	require.True(f.t, initrig.Await(func() bool {
		f.leader = f.c.AwaitHealthy()
		streaming, err := queryColumn[int64](f.t, f.leader, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")
		return err == nil && streaming[0] == 2
	}), "the leader has two standbys")
	f.writer.awaitCommits(1)
}

// run runs a command on the leader's machine, and repeats it while the cluster recovers.
func (f *faultBed) run(args ...string) (out string) {
	f.t.Helper()
	var err error
	initrig.Await(func() bool {
		out, err = f.leader.Command(args...)
		return err == nil
	})
	require.NoError(f.t, err, out)
	return out
}

func (f *faultBed) setPolicy(flags ...string) {
	f.t.Helper()
	f.run(append([]string{"backup", "set", "--force"}, flags...)...)
}

func (f *faultBed) setRetention(d time.Duration) {
	f.t.Helper()
	f.setPolicy("--retention", d.Truncate(time.Second).String())
}

// awaitStatus returns the first status of the backups that satisfies ok.
func (f *faultBed) awaitStatus(what string, ok func(backup.Status) bool) (status backup.Status) {
	f.t.Helper()
	satisfied := initrig.Await(func() bool {
		status = decodeJSON[backup.Status](f.t, f.run("backup", "list", "--format", "json"))
		for _, b := range status.Backups {
			f.seenBackups[b.Label] = true
		}
		return ok(status)
	})
	require.True(f.t, satisfied, "%s: %+v", what, status)
	return status
}

// backupFault is a failure or an operation that affects the leader or the repository. It may leave members down.
type backupFault struct {
	name   string
	inject func(*faultBed)
}

func backupFaults() []backupFault {
	killAgent := func(f *faultBed) {
		f.leader.Signal(syscall.SIGKILL)
		f.leader.Wait()
		f.leader.Start()
		f.run("restore", "--list") // It needs all agents, whereas the DCS and PostgreSQL do not show that one is down.
	}
	return []backupFault{
		{"failover", (*faultBed).failOver},
		{"failover that loses archived WAL", (*faultBed).loseArchivedWAL},
		{"switchover", func(f *faultBed) { f.run("switchover", "--force") }},
		{"agent killed during a backup", func(f *faultBed) { f.jobs.await("backup"); killAgent(f) }},
		{"machine lost during a backup", func(f *faultBed) { f.jobs.await("backup"); f.failOver() }},
		{"agent killed during an expiry", func(f *faultBed) { f.awaitExpiry(); killAgent(f) }},
		{"machine lost during an expiry", func(f *faultBed) { f.awaitExpiry(); f.failOver() }},
		{"pgBackRest killed during a backup", func(f *faultBed) { _ = syscall.Kill(f.jobs.await("backup"), syscall.SIGKILL) }},
		{"failover during a repository outage", func(f *faultBed) {
			defer f.blockRepository()()
			f.writer.awaitCommits(5)
			f.failOver()
		}},
	}
}

// failOver kills the leader's machine, and requires that another member accepts writes without it.
func (f *faultBed) failOver() {
	f.t.Helper()
	f.leader.Kill()
	f.writer.awaitCommits(2) // The old leader may have acknowledged the first.
}

// blockRepository makes the repository inaccessible to all members, and returns the function that ends the outage.
func (f *faultBed) blockRepository() (unblock func()) {
	require.NoError(f.t, os.Chmod(f.repository, 0))
	return func() { require.NoError(f.t, os.Chmod(f.repository, 0o700)) }
}

// loseArchivedWAL fails over after the primary has archived commits that no standby has received.
func (f *faultBed) loseArchivedWAL() {
	f.t.Helper()
	senders, err := queryColumn[int](f.t, f.leader, "SELECT pid FROM pg_stat_replication")
	require.NoError(f.t, err)
	f.writer.asynchronous.Store(true)
	defer f.writer.asynchronous.Store(false)
	f.writer.awaitCommits(2)
	for _, pid := range senders {
		require.NoError(f.t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	doomed := f.writer.awaitCommits(5)
	segment, err := queryColumn[string](f.t, f.leader, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
	require.NoError(f.t, err)
	rig.Eventually(f.t, initrig.Timeout, "the doomed commits are archived", func() bool {
		files, _ := filepath.Glob(filepath.Join(f.repository, "archive/*/*", segment[0][:16], segment[0]+"-*"))
		// Timeline IDs begin again after the upgrade, but LSNs do not, so the name is unique.
		return slices.ContainsFunc(files, func(name string) bool { return !strings.HasSuffix(name, ".tmp") })
	})

	// The standbys would otherwise fetch the segment before their promotion, and nothing would be lost.
	defer f.blockRepository()()
	f.failOver()
	successor := f.c.AwaitHealthy()
	kept, err := queryColumn[int64](f.t, successor, fmt.Sprintf("SELECT id FROM commits WHERE id = %d", doomed))
	require.NoError(f.t, err)
	require.Empty(f.t, kept, "the failover has lost an archived commit")
}

// awaitExpiry shortens the retention so that a backup expires, and returns as soon as that has begun. If that would leave too
// few backups from before the upgrade, it waits for a backup instead, and renames the fault.
func (f *faultBed) awaitExpiry() {
	f.t.Helper()
	usable := func(s backup.Status) []backup.Entry {
		return slices.DeleteFunc(slices.Clone(s.Backups), func(e backup.Entry) bool { return e.Unusable != "" })
	}
	backups := usable(f.awaitStatus("there are four backups", func(s backup.Status) bool { return len(usable(s)) >= 4 }))
	const keptOfOldVersion = 5
	if !f.upgradedAt.IsZero() && (len(backups) <= keptOfOldVersion || backups[keptOfOldVersion].StartedAt.After(f.upgradedAt)) {
		fault := &f.injected[len(f.injected)-1]
		fault.name = strings.Replace(fault.name, "an expiry", "a backup", 1)
		f.jobs.await("backup")
		return
	}
	// Of three backups before the horizon, at least one is neither the last of them nor its base. The expiry can be over before
	// the command that has caused it returns.
	retention := max(backups[len(backups)-1].StoppedAt.Sub(backups[2].StoppedAt), time.Second).Truncate(time.Second)
	manifests, err := filepath.Glob(filepath.Join(f.repository, "backup/*/2*/backup.manifest"))
	require.NoError(f.t, err)
	leader, returned := f.leader, make(chan struct{})
	go func() {
		defer close(returned)
		_, _ = leader.Command("backup", "set", "--force", "--retention", retention.String()) // The fault may interrupt it.
	}()
	f.t.Cleanup(func() { <-returned })
	// An expiry removes a manifest before any data. Its processes run too briefly to be seen reliably.
	isRemoved := func(path string) bool { _, err := os.Stat(path); return os.IsNotExist(err) }
	for began := time.Now(); !slices.ContainsFunc(manifests, isRemoved); rig.Sleep(f.t.Context(), time.Millisecond) {
		require.Less(f.t, time.Since(began), initrig.Timeout, "no backup has expired")
	}
}

// upgrade runs a major upgrade. pg_upgrade does not keep commit timestamps, so the writer pauses, and they are read first.
func (f *faultBed) upgrade(binDir string) {
	f.t.Helper()
	f.setRetention(24 * time.Hour)
	f.awaitStatus("a range precedes the upgrade", func(s backup.Status) bool { return len(s.Ranges) > 0 })
	// Debian 12's pgBackRest could not archive the WAL of the new version.
	if version, _ := exec.Command("pgbackrest", "version").Output(); strings.HasPrefix(string(version), "pgBackRest 2.45") {
		_, err := f.leader.Command("upgrade", "--to", "17", "--bin-dir", binDir, "--force")
		require.ErrorContains(f.t, err, "a release of pgBackRest that supports PostgreSQL 17")
	}
	f.installBackRest(os.Getenv("PGREGENT_PGBACKREST"))

	f.writer.pause.Lock()
	defer f.writer.pause.Unlock()
	f.readHistory()
	f.upgradedAt = time.Now()
	f.leader.Run("upgrade", "--to", "17", "--bin-dir", binDir, "--force")
	// The next faults could interrupt every backup for a while, and would then be outside the ranges.
	f.awaitStatus("the new version has a range", func(s backup.Status) bool {
		return slices.ContainsFunc(s.Ranges, func(r backup.Range) bool { return r.Major == 17 })
	})
}

// readHistory adds the rows that the leader has gained since the last call to the history.
func (f *faultBed) readHistory() {
	f.t.Helper()
	var known int64
	for id := range f.history {
		known = max(known, id)
	}
	conn, err := f.leader.Connect(f.t.Context())
	require.NoError(f.t, err)
	defer func() { _ = conn.Close(f.t.Context()) }()
	var id int64
	var at time.Time
	rows, _ := conn.Query(f.t.Context(), "SELECT id, pg_xact_commit_timestamp(xmin) FROM commits WHERE id > $1", known)
	_, err = pgx.ForEachRow(rows, []any{&id, &at}, func() error {
		f.history[id] = at
		return nil
	})
	require.NoError(f.t, err)
}

// settle stops the load and the expiry, and returns the status once it covers the last fault.
func (f *faultBed) settle() backup.Status {
	f.t.Helper()
	f.setRetention(24 * time.Hour)
	healedAt := time.Now()
	f.awaitStatus("a backup follows the last fault", func(s backup.Status) bool {
		return len(s.Ranges) > 0 && s.Ranges[len(s.Ranges)-1].To.After(healedAt)
	})
	f.setPolicy("--interval", "24h", "--full-interval", "24h", "--test-interval", "24h")
	f.writer.Stop()
	f.readHistory()
	for c := range f.writer.All() {
		if _, isKept := f.history[c.ID]; !isKept {
			f.lost = append(f.lost, c.Acked)
		}
	}
	slices.SortFunc(f.lost, time.Time.Compare)
	status := f.awaitStatus("no job runs", func(s backup.Status) bool { return s.Running == nil })
	require.Empty(f.t, f.jobs.overlaps(), "backups and expiries must run one at a time")
	return status
}

func isInRanges(ranges []backup.Range, at time.Time) bool {
	return slices.ContainsFunc(ranges, func(r backup.Range) bool { return !at.Before(r.From) && !at.After(r.To) })
}

// report logs what has happened, and requires that the ranges are worth testing.
func (f *faultBed) report(s backup.Status) {
	f.t.Helper()
	counts, spanned := map[string]int{}, 0
	for _, fault := range f.injected {
		counts[fault.name]++
		if isInRanges(s.Ranges, fault.at) {
			spanned++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		f.t.Logf("%5d %s", counts[name], name)
	}
	for _, r := range s.Ranges {
		f.t.Logf("restorable: %s to %s on PostgreSQL %d", r.From.Format("15:04:05.000"), r.To.Format("15:04:05.000"), r.Major)
	}
	f.t.Logf("the ranges span %d of %d faults; %d commits were kept and %d lost; %d backups remain, and at least %d have expired", spanned,
		len(f.injected), len(f.history), len(f.lost), len(s.Backups), len(f.seenBackups)-len(s.Backups))
	f.t.Logf("defects: %+v; last restore test: %+v; last failure: %+v", s.Defects, s.LastTest, s.LastFailure)

	require.Equal(f.t, []int{15, 17}, []int{s.Ranges[0].Major, s.Ranges[len(s.Ranges)-1].Major}, "the ranges span the upgrade")
	require.GreaterOrEqual(f.t, 4*spanned, len(f.injected), "the ranges span at least a quarter of the faults")
	require.NotNil(f.t, s.LastTest)
	require.Empty(f.t, s.LastTest.Failures)
	require.Empty(f.t, s.LastTest.Damage)
}

// chooseTarget returns the time for the i-th restore. The first two are in the oldest and the newest range. After that, every
// other one is the time of a lost commit, where the archive has two histories.
func (f *faultBed) chooseTarget(rng *rand.Rand, ranges []backup.Range, i int) time.Time {
	lost := slices.DeleteFunc(slices.Clone(f.lost), func(at time.Time) bool { return !isInRanges(ranges, at) })
	switch {
	case i == 0:
		ranges = ranges[:1]
	case i == 1:
		ranges = ranges[len(ranges)-1:]
	case i%2 == 0 && len(lost) > 0:
		return lost[rng.IntN(len(lost))].Truncate(time.Microsecond)
	}
	from, to := ranges[0].From, ranges[len(ranges)-1].To
	for {
		if at := from.Add(rig.RandomDuration(rng, 0, to.Sub(from)+1)).Truncate(time.Microsecond); isInRanges(ranges, at) {
			return at
		}
	}
}

// checkRestore restores a copy with the command that an operator uses, and compares its rows with the history.
func (f *faultBed) checkRestore(target time.Time) {
	f.t.Helper()
	began := time.Now()
	restored := restoreCopy(f.t, f.leader, "--to", target.Format(time.RFC3339Nano))
	got, err := queryColumn[int64](f.t, serverOfCopy(f.t, f.leader, restored), "SELECT id FROM commits ORDER BY id")
	require.NoError(f.t, err)
	want := []int64{}
	for id, at := range f.history {
		if !at.After(target) {
			want = append(want, id)
		}
	}
	slices.Sort(want)
	without := func(all, others []int64) []int64 {
		return slices.DeleteFunc(slices.Clone(all), func(id int64) bool { _, found := slices.BinarySearch(others, id); return found })
	}
	require.Empty(f.t, without(want, got), "commits that are missing as of %v in %+v", target, restored)
	require.Empty(f.t, without(got, want), "commits that do not belong to the history as of %v in %+v", target, restored)
	f.leader.Run("restore", "--discard", restored.ID)
	f.t.Logf("restored %d commits as of %s from backup %s in %v", len(got), target.Format("15:04:05.000000"), restored.Recovery.Backup.Label,
		time.Since(began).Round(time.Millisecond))
}
