package check

import (
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// fixture holds the facts of a cluster of three members, with pg1 as the leader.
type fixture struct {
	Facts
	keys          map[string]string
	leaderSession string // of the leader key, if it is not that of the other keys
	options       Options
	pg1, pg2, pg3 *Member
}

func healthy() *fixture {
	f := &fixture{options: DefaultOptions(), keys: map[string]string{
		"initialize": "7712020754714095450",
		"leader":     "pg1",
		"lease":      `{"format":1,"epoch":1,"holder":"pg1","nonce":"n","counter":1,"ttl":8,"session":"s","state":"held"}`,
		"status":     `{"optime":5000,"retain_slots":["pg1","pg2","pg3"]}`,
	}}
	f.options.IgnoredCodes = []string{string(problemcode.DurabilityWeak)} // See TestDurabilityFindings.
	f.Cluster = "demo"
	f.At = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	f.configure("")
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		f.keys["members/"+name] = `{"conn_url":"postgres://h:5432/","state":"running","version":"4.1.0","pgregent":"1"}`
		f.Members = append(f.Members, Member{
			Name: name, APIURL: "http://127.0.0.1:8008/patroni",
			Status: rest.Status{
				State: cluster.StateRunning, Role: cluster.RoleReplica, InRecovery: true, HasPosition: true, Timeline: 1,
				Received: 4000, ReplicationState: cluster.ReplicationStreaming, ServerVersion: 170002,
				Pgregent: &api.PgregentStatus{Version: "1"},
			},
			Diagnostics: rest.Diagnostics{
				Member: name, DataChecksums: new(true),
				Disks:             []postgres.Disk{{Path: "/data", Free: 50 << 30, Size: 100 << 30}},
				CertificateExpiry: map[string]time.Time{"restapi.certfile": f.At.AddDate(0, 1, 0)},
				Inspection: &feature.Inspection{
					Extensions: map[string]string{"postgis": "3.4"}, Collations: map[string]string{"libc": "2.36"},
				},
			},
		})
	}
	f.pg1, f.pg2, f.pg3 = &f.Members[0], &f.Members[1], &f.Members[2]
	f.pg1.Status = rest.Status{
		State: cluster.StateRunning, Role: cluster.RolePrimary, HasPosition: true, Timeline: 1, Location: 5000,
		ServerVersion: 170002, Pgregent: &api.PgregentStatus{Version: "1", Epoch: 1, Writable: true},
	}
	return f
}

// configure sets the dynamic configuration, which is asynchronous unless the settings override that. Each starts with a comma.
func (f *fixture) configure(settings string) {
	f.keys["config"] = `{"ttl":8,"loop_wait":2,"retry_timeout":3,"failsafe_mode":false,"commit_hold":true,` +
		`"synchronous_mode":false,"synchronous_mode_strict":false` + settings + `}`
}

func (f *fixture) synchronous(settings string) {
	f.configure(`,"synchronous_mode":true` + settings)
	f.keys["sync"] = `{"leader":"pg1","sync_standby":"pg2"}`
}

// inSites puts pg1, pg2 and pg3 in the given sites.
func (f *fixture) inSites(sites ...string) {
	for i, site := range sites {
		f.addToKey(f.Members[i].Name, fmt.Sprintf(`"site":%q`, site))
	}
}

// addToKey adds a JSON field to a member's key.
func (f *fixture) addToKey(member, field string) {
	f.keys["members/"+member] = "{" + field + "," + f.keys["members/"+member][1:]
}

// runsPatroni gives a member the key of a Patroni member, and sets failsafe_mode.
func (f *fixture) runsPatroni(member string, failsafeMode bool) {
	f.keys["members/"+member] = `{"conn_url":"postgres://h:5432/","api_url":"http://h:8008/patroni","state":"running"}`
	f.configure(fmt.Sprintf(`,"failsafe_mode":%t`, failsafeMode))
	f.keys["lease"] = strings.Replace(f.keys["lease"], "{", `{"members":["pg1","pg2","pg3"],"unanimous":true,`, 1)
}

// burst puts the leader 10 MB ahead of the replicas' own observations.
func (f *fixture) burst() {
	f.pg1.Status.Location = 10 << 20
	f.keys["status"] = fmt.Sprintf(`{"optime":%d}`, 10<<20)
}

// cutover stops the primary for a major upgrade.
func (f *fixture) cutover() {
	f.keys["upgrade"] = `{"format":1,"id":"u","state":"cutover","to":18,"leader":"pg1","epoch":1}`
	f.pg1.Status = rest.Status{State: cluster.StateStopped, Pgregent: &api.PgregentStatus{Version: "1"}}
	f.pg2.Status.ReplicationState, f.pg3.Status.ReplicationState = "", ""
	report(f.pg2, problemcode.NotStreaming)
}

// shrink removes all but the first n members.
func (f *fixture) shrink(n int) {
	for _, m := range f.Members[n:] {
		delete(f.keys, "members/"+m.Name)
	}
	f.Members = f.Members[:n]
	f.keys["status"] = `{"optime":5000}`
}

func (f *fixture) evaluate() Result {
	for _, key := range slices.Sorted(maps.Keys(f.keys)) {
		item := dcs.Item{Key: key, Value: []byte(f.keys[key]), Version: 1, Session: "s"}
		if key == "leader" && f.leaderSession != "" {
			item.Session = f.leaderSession
		}
		f.Snapshot.Items = append(f.Snapshot.Items, item)
	}
	return Evaluate(f.Facts, f.options)
}

var errRefused = errors.New("connection refused")

func fail(m *Member, err error) { *m = Member{Name: m.Name, APIURL: m.APIURL, Err: err} }

func report(m *Member, code problem.Code) {
	details := []problem.Problem{{Code: code, Cause: "the cause", Remedy: "the remedy"}}
	m.Status.Pgregent.ProblemDetails = details
	m.Status.Pgregent.Problems = problemcode.Texts(details)
}

func noFailover(members ...*Member) {
	for _, m := range members {
		m.Status.Tags = cluster.Tags{"nofailover": true}
	}
}

type evaluateTest struct {
	name    string
	change  func(*fixture)
	verdict Severity
	want    string // the findings, as code or code:member
}

var evaluateTests = []evaluateTest{
	{"healthy", func(*fixture) {}, OK, ""},
	{"healthy and synchronous", func(f *fixture) { f.synchronous("") }, OK, ""},
	{"healthy standby cluster", func(f *fixture) {
		f.configure(`,"standby_cluster":{"host":"remote"}`)
		f.pg1.Status = f.pg2.Status
	}, OK, ""},

	{"the only spare standby delays its replay", func(f *fixture) {
		f.synchronous("")
		f.addToKey("pg3", `"apply_delay_ms":3600000`)
	}, Warning, "standby_cannot_follow:pg3"},
	{"the only spare standby is paused in strict mode", func(f *fixture) {
		f.synchronous(`,"synchronous_mode_strict":true`)
		f.addToKey("pg3", `"replay_paused":true`)
	}, Warning, "failover_blocks_writes standby_cannot_follow:pg3"},
	{"either a delayed standby or the other may be promoted", func(f *fixture) {
		f.configure(`,"synchronous_mode":"quorum"`)
		f.keys["sync"] = `{"leader":"pg1","sync_standby":"pg2,pg3","quorum":1}`
		f.addToKey("pg2", `"apply_delay_ms":3600000`)
	}, Warning, "standby_cannot_follow:pg2"},
	{"only the delayed standby may be promoted", func(f *fixture) {
		f.synchronous("")
		f.addToKey("pg2", `"apply_delay_ms":3600000`)
	}, OK, ""},
	{"a delayed standby with asynchronous commits", func(f *fixture) { f.addToKey("pg3", `"apply_delay_ms":3600000`) }, OK, ""},

	{"routes", func(f *fixture) {
		f.pg1.Probes.Results = []feature.ProbeResult{
			{Kind: api.ProbeRoute, Target: "dns", Outcome: feature.ProbeFailed, Error: "refused", Remedy: "start it"},
			{Kind: api.ProbeRoute, Target: "pooler", Outcome: feature.ProbeSkipped, Error: "no role", Remedy: "create it"},
		}
	}, Critical, "route_broken:pg1 not_tested:pg1"},
	{"faults with which a commit still succeeds", func(f *fixture) {
		failProbe(f.pg1, feature.ProbeLocks, "shop")
		failProbe(f.pg1, feature.ProbeLogged, "shop")
		failProbe(f.pg2, feature.ProbeConfigFiles, "")
	}, Warning, "lock_held:pg1 unlogged_tables:pg1 config_file_invalid:pg2"},
	{"a consumer confirms once a minute", func(f *fixture) {
		f.pg1.Diagnostics.Slots = []rest.SlotUsage{{Name: "cdc", Active: true, DelaySeconds: 60}}
	}, OK, ""},
	{"a consumer hangs", func(f *fixture) {
		f.pg1.Diagnostics.Slots = []rest.SlotUsage{{Name: "cdc", Active: true, DelaySeconds: 100}}
	}, Warning, "consumer_stalled:pg1"},
	{"a standby's slot blocks a consumer", func(f *fixture) {
		f.pg1.Diagnostics.Slots = []rest.SlotUsage{{Name: "cdc", Active: true, DelaySeconds: 10}}
		f.pg1.Diagnostics.Inspection.BlockingSlots = []string{"pg2"}
	}, Warning, "consumer_stalled:pg1"},
	{"a member has another CA", func(f *fixture) {
		f.pg1.APIURL = "https://127.0.0.1:8008/patroni"
		fail(f.pg3, errors.Join(api.ErrNoStatus, x509.UnknownAuthorityError{}))
	}, Critical, "member_foreign:pg3"},

	{"embedded DCS", func(f *fixture) { f.keys["dcs_voters"] = `{"voters":["pg1","pg2","pg3"]}` }, OK, ""},
	{"embedded DCS on two machines", func(f *fixture) {
		f.shrink(2)
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2"]}`
	}, Warning, "dcs_too_few_voters"},
	{"embedded DCS without its witness", func(f *fixture) {
		f.shrink(2)
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2","w"],"unreachable":["w"]}`
	}, Critical, "failover_impossible dcs_voter_unreachable:w"},

	{"nothing responds", func(f *fixture) {
		f.DCSErr, f.keys, f.Members = errRefused, nil, nil
	}, Unknown, "dcs_unreachable"},
	{"only this host is cut off from the DCS", func(f *fixture) {
		f.DCSErr, f.Copy = errRefused, &rest.DCSSnapshot{By: "pg1"}
	}, Warning, "dcs_unreachable"},
	{"DCS outage", func(f *fixture) {
		f.DCSErr, f.Copy = errRefused, &rest.DCSSnapshot{By: "pg1", Stale: true}
		f.pg2.Status.Pgregent.DCSReadError = "timeout"
	}, Critical, "dcs_unreachable"},
	{"DCS outage, and a copy from before the third vote", func(f *fixture) {
		f.DCSErr, f.Copy = errRefused, &rest.DCSSnapshot{By: "pg1", Stale: true}
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2"]}`
	}, Critical, "dcs_unreachable"},
	{"a member has waited for the DCS since it started", func(f *fixture) {
		f.DCSErr, f.keys, f.Members = errRefused, nil, f.Members[1:2]
		f.pg2.Status.Pgregent.DCSReadError = "timeout"
	}, Critical, "dcs_unreachable"},
	{"wrong cluster name", func(f *fixture) { f.keys, f.Members = nil, nil }, Unknown, "cluster_not_found"},
	{"no member responds", func(f *fixture) {
		f.ThroughMembers = true
		f.DCSErr, f.keys, f.Members = errRefused, nil, nil
	}, Unknown, "check_failed"},
	{"slow DCS", func(f *fixture) { f.DCSLatency = 2 * time.Second }, Warning, "dcs_slow"},
	{"a replica is cut off from the DCS", func(f *fixture) {
		f.pg3.Status.Pgregent.DCSReadError = "timeout"
	}, Warning, "dcs_read_failed:pg3"},

	{"paused", func(f *fixture) { f.configure(`,"pause":true`) }, Warning, "cluster_paused"},
	{"election", func(f *fixture) {
		delete(f.keys, "leader")
		fail(f.pg1, errRefused)
	}, Critical, "no_leader member_unreachable:pg1"},
	{"no candidate", func(f *fixture) {
		delete(f.keys, "leader")
		fail(f.pg1, errRefused)
		noFailover(f.pg2, f.pg3)
		report(f.pg2, problemcode.NoLeader)
	}, Critical, "no_leader member_unreachable:pg1"},
	{"leader unreachable", func(f *fixture) { fail(f.pg1, errRefused) }, Critical, "member_unreachable:pg1"},
	{"leader stopped", func(f *fixture) {
		f.pg1.Status = rest.Status{State: cluster.StateStopped, Pgregent: &api.PgregentStatus{Version: "1"}}
	}, Critical, "leader_not_writable:pg1"},
	{"read-only database", func(f *fixture) { failProbe(f.pg1, "writable", "shop") }, Critical, "database_read_only:pg1"},
	{"login fails on a standby", func(f *fixture) { failProbe(f.pg2, "login", "shop") }, Warning, "database_unavailable:pg2"},
	{"state write fails", func(f *fixture) { failProbe(f.pg2, "state", "") }, Critical, "state_not_writable:pg2"},
	{"replication is refused", func(f *fixture) { failProbe(f.pg2, "replication", "pg3") }, Warning, "replication_failed:pg2"},
	{"broken link", func(f *fixture) { failProbe(f.pg2, "api", "pg3") }, Warning, "link_broken:pg2"},
	{"no probe results", func(f *fixture) { f.pg1.ProbesErr = errRefused }, Unknown, "not_tested:pg1"},
	{"no archive", func(f *fixture) { f.pg1.Probes.Member = "pg1" }, OK, "not_archived:pg1"},
	{"a standby's restart does not excuse a commit", func(f *fixture) {
		f.plan(f.pg2, false)
		failProbe(f.pg1, "commit", "")
	}, Critical, "commit_failed:pg1 planned_operation:pg2"},
	{"a finished restart does not excuse a commit", func(f *fixture) {
		f.plan(f.pg1, true)
		failProbe(f.pg1, "commit", "")
	}, Critical, "commit_failed:pg1"},
	{"a restart of the only candidate", func(f *fixture) {
		noFailover(f.pg3)
		f.pg2.Status = rest.Status{State: cluster.StateStopped, Pgregent: &api.PgregentStatus{Version: "1"}}
		f.plan(f.pg2, false)
	}, OK, "planned_operation:pg2"},
	{"a restart does not excuse tags", func(f *fixture) {
		noFailover(f.pg2, f.pg3)
		f.plan(f.pg2, false)
	}, Critical, "failover_impossible planned_operation:pg2"},
	{"a restart does not excuse a lost vote", func(f *fixture) {
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2","w"],"unreachable":["w"]}`
		f.plan(f.pg1, true)
	}, Critical, "failover_impossible dcs_voter_unreachable:w"},
	{"a restart does not excuse a broken link", func(f *fixture) {
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2","pg3"]}`
		f.pg2.Status.Pgregent.Unreachable = []string{"pg3"}
		f.pg3.Status.Pgregent.Unreachable = []string{"pg2"}
		f.plan(f.pg2, true)
	}, Critical, "failover_impossible"},
	{"cutover within its time", func(f *fixture) {
		f.cutover()
		f.plan(f.pg1, false)
	}, OK, "planned_operation:pg1"},
	{"cutover of a major upgrade", (*fixture).cutover, Critical, "upgrade_cutover:pg1"},
	{"leader lost during a cutover", func(f *fixture) {
		f.cutover()
		fail(f.pg1, errRefused)
	}, Critical, "member_unreachable:pg1 not_streaming:pg2 not_streaming:pg3"},
	{"all replicas tagged nofailover", func(f *fixture) { noFailover(f.pg2, f.pg3) }, Critical, "failover_impossible"},
	{"one replica tagged nofailover", func(f *fixture) { noFailover(f.pg2) }, OK, ""},
	{"single member", func(f *fixture) { f.shrink(1) }, Warning, "failover_impossible"},
	{"strict mode with one standby", func(f *fixture) {
		f.synchronous(`,"synchronous_mode_strict":true`)
		f.shrink(2)
	}, OK, "failover_blocks_writes"},
	{"two data members, and no choice", func(f *fixture) {
		f.synchronous(`,"synchronous_mode_strict":"auto"`)
		f.shrink(2)
	}, Warning, "two_data_members"},
	{"no commit_hold", func(f *fixture) {
		f.synchronous(`,"synchronous_mode_strict":"auto","commit_hold":null`)
		f.options.IgnoredCodes = nil
	}, Warning, "durability_weak"},
	{"strict mode without standbys", func(f *fixture) {
		f.synchronous(`,"synchronous_mode_strict":true`)
		fail(f.pg2, errRefused)
		fail(f.pg3, errRefused)
	}, Critical, "commits_blocked:pg1 failover_impossible member_unreachable:pg2 member_unreachable:pg3"},
	{"synchronous standby in another site", func(f *fixture) {
		f.synchronous("")
		f.inSites("east", "west", "east")
	}, OK, ""},
	{"synchronous standby in the leader's site", func(f *fixture) {
		f.synchronous("")
		f.inSites("east", "east", "west")
	}, Warning, "site_loss_loses_commits site_loss_stops_writes"},
	{"most votes in one site", func(f *fixture) {
		f.synchronous("")
		f.inSites("east", "west", "west")
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2","pg3"]}`
	}, Warning, "site_loss_stops_writes"},
	{"preferred site", func(f *fixture) {
		f.configure(`,"preferred_site":"east"`)
		f.inSites("east", "east", "east")
	}, OK, ""},
	{"sites that differ in case", func(f *fixture) {
		f.synchronous("")
		f.inSites("east", "East", "west")
	}, Warning, "site_names_similar"},
	{"misspelled preferred site", func(f *fixture) {
		f.configure(`,"preferred_site":"eats"`)
		f.inSites("east", "east", "east")
	}, Warning, "preferred_site_empty"},
	{"manual failover", func(f *fixture) { f.configure(`,"failover":"manual"`) }, Warning, "failover_manual"},
	{"too few synchronous standbys", func(f *fixture) {
		f.synchronous(`,"synchronous_node_count":2`)
	}, Warning, "too_few_sync_standbys:pg1"},
	{"commits blocked by nosync tags", func(f *fixture) {
		f.synchronous(`,"synchronous_mode_strict":true`)
		f.keys["sync"] = `{"leader":"pg1"}`
		f.pg2.Status.Tags, f.pg3.Status.Tags = cluster.Tags{"nosync": true}, cluster.Tags{"nosync": true}
		report(f.pg1, problemcode.CommitsBlocked)
	}, Critical, "commits_blocked:pg1 failover_impossible"},
	{"too few synchronous standbys because of a nosync tag", func(f *fixture) {
		f.synchronous(`,"synchronous_node_count":2`)
		f.pg3.Status.Tags = cluster.Tags{"nosync": true}
	}, Warning, "too_few_sync_standbys:pg1"},

	{"replica unreachable", func(f *fixture) { fail(f.pg3, errRefused) }, Warning, "member_unreachable:pg3"},
	{"replica gone", func(f *fixture) {
		delete(f.keys, "members/pg3")
		f.Members = f.Members[:2]
	}, Warning, "member_missing:pg3"},
	{"replica not registered", func(f *fixture) { delete(f.keys, "members/pg3") }, Warning, "member_missing:pg3"},
	{"status denied", func(f *fixture) { fail(f.pg2, api.ErrNoStatus) }, Unknown, "member_access_denied:pg2"},
	{"diagnostics denied", func(f *fixture) { f.pg2.DiagnosticsErr = errRefused }, Unknown, "diagnostics_unavailable:pg2"},
	{"inspection failed", func(f *fixture) {
		f.pg2.Diagnostics.Inspection, f.pg2.Diagnostics.InspectionError = nil, "timeout"
	}, Warning, "diagnostics_unavailable:pg2"},
	{"replica stopped", func(f *fixture) { f.pg3.Status.State = cluster.StateStopped }, Warning, "postgres_unavailable:pg3"},
	{"replica stopped for a known cause", func(f *fixture) {
		f.pg3.Status.State = cluster.StateStopped
		report(f.pg3, problemcode.DataDirIncomplete)
	}, Warning, "data_dir_incomplete:pg3"},
	{"critical problem", func(f *fixture) { report(f.pg3, problemcode.DiskFull) }, Critical, "disk_full:pg3"},
	{"problem in the key of an unreachable member", func(f *fixture) {
		fail(f.pg3, errRefused)
		f.keys["members/pg3"] = strings.Replace(f.keys["members/pg3"], "{", `{"problems":["lost WAL"],"problem_codes":["wal_rolled_back"],`, 1)
	}, Warning, "member_unreachable:pg3 wal_rolled_back:pg3"},
	{"not streaming", func(f *fixture) { f.pg3.Status.ReplicationState = "" }, Warning, "not_streaming:pg3"},
	{"tagged nostream", func(f *fixture) {
		f.pg3.Status.ReplicationState, f.pg3.Status.Tags = cluster.ReplicationFromArchive, cluster.Tags{"nostream": true}
	}, OK, ""},
	{"only a lasting stall with a blocking session counts", func(f *fixture) {
		for m, seconds := range map[*Member]float64{f.pg2: 12, f.pg3: 2} {
			m.Diagnostics.Inspection.ReplayBlockers = []feature.ReplayBlocker{{PID: 4711}}
			m.Diagnostics.ReplayStallSeconds = seconds
		}
	}, Warning, "replay_blocked:pg2"},
	{"replay waits for the rest of a record", func(f *fixture) {
		f.pg2.Diagnostics.ReplayStallSeconds = 60
	}, OK, ""},
	{"lag", func(f *fixture) {
		f.pg1.Diagnostics.Standbys = []rest.StandbyLag{{ApplicationName: "pg2", FlushBytes: 1 << 30}}
		f.pg2.Diagnostics.Standbys = []rest.StandbyLag{{ApplicationName: "pg3", ReplayBytes: 1 << 30}}
	}, Warning, "replica_lagging:pg2 replica_lagging:pg3"},
	{"replicas were observed before a burst of writes", func(f *fixture) {
		f.burst()
		f.pg1.Diagnostics.Standbys = []rest.StandbyLag{{ApplicationName: "pg2", FlushBytes: 100}}
	}, OK, ""},
	{"replicas have not received a burst of writes", func(f *fixture) {
		f.burst()
		f.pg1.Diagnostics.Standbys = []rest.StandbyLag{{ApplicationName: "pg2", FlushBytes: 5 << 20}}
	}, Critical, "failover_impossible"},
	{"delayed replica", func(f *fixture) {
		f.pg1.Diagnostics.Standbys = []rest.StandbyLag{{ApplicationName: "pg3", ReplayBytes: 1 << 30}}
		noFailover(f.pg3)
	}, OK, ""},
	{"pending restart", func(f *fixture) {
		f.keys["members/pg2"] = strings.Replace(f.keys["members/pg2"], "{", `{"pending_restart":true,`, 1)
	}, Warning, "restart_pending:pg2"},
	{"new binaries", func(f *fixture) {
		f.keys["members/pg2"] = strings.Replace(f.keys["members/pg2"], "{", `{"new_binaries":{"running":170004,"installed":170005},`, 1)
	}, Warning, "new_binaries_installed:pg2"},
	{"failed rolling restart", func(f *fixture) {
		f.keys["rolling_restart"] = `{"format":1,"state":"failed","errors":["pg2 has not caught up"]}`
	}, Warning, "rolling_restart_failed"},

	{"slots", func(f *fixture) {
		f.pg1.Diagnostics.Slots = []rest.SlotUsage{{Name: "cdc", RetainedBytes: 2 << 30}, {Name: "pg2", RetainedBytes: 1 << 30}}
		f.pg2.Diagnostics.Slots = []rest.SlotUsage{{Name: "cdc", RetainedBytes: 2 << 30}}
		f.pg3.Diagnostics.Slots = []rest.SlotUsage{{Name: "own", WALStatus: "lost"}}
	}, Warning, "slot_retains_wal:pg1 slot_invalidated:pg3"},
	{"slots at half of their limit", func(f *fixture) {
		f.pg1.Diagnostics.MaxRetainedWAL, f.pg2.Diagnostics.MaxRetainedWAL = 1<<30, 1<<29
		slots := []rest.SlotUsage{{Name: "cdc", Active: true, RetainedBytes: 1 << 28}}
		f.pg1.Diagnostics.Slots, f.pg2.Diagnostics.Slots, f.pg3.Diagnostics.Slots = slots, slots, slots
	}, Warning, "slot_near_limit:pg2"},
	{"the leader is in crash recovery", func(f *fixture) {
		f.configure(`,"slots":{"cdc":{"type":"logical","database":"d","plugin":"p"}}`)
		f.pg1.Status = rest.Status{State: cluster.StateStarting, Pgregent: &api.PgregentStatus{Version: "1"}}
		f.pg2.Status.ReplicationState, f.pg3.Status.ReplicationState = "", ""
		f.pg2.Diagnostics.Slots = []rest.SlotUsage{{Name: "cdc", RetainedBytes: 2 << 30}}
	}, Critical, "leader_not_writable:pg1"},
	{"archiving fails", func(f *fixture) {
		f.pg1.Diagnostics.Inspection.Archiver = &feature.ArchiverStatus{Pending: 1, PendingSince: f.At, FailedFile: "1"}
	}, Warning, "archive_failing:pg1"},
	{"archiving hangs", func(f *fixture) {
		f.pg1.Diagnostics.Inspection.Archiver = &feature.ArchiverStatus{Pending: 1, PendingSince: f.At.Add(-time.Hour)}
	}, Warning, "archive_stalled:pg1"},
	{"archiving fails and the leader reports it", func(f *fixture) {
		f.pg1.Diagnostics.Inspection.Archiver = &feature.ArchiverStatus{Pending: 1, PendingSince: f.At, FailedFile: "1"}
		report(f.pg1, problemcode.ArchiveStalled)
	}, Warning, "archive_failing:pg1"},
	{"only the leader knows that archiving hangs", func(f *fixture) {
		f.pg1.Diagnostics.Inspection = nil
		report(f.pg1, problemcode.ArchiveStalled)
	}, Warning, "archive_stalled:pg1"},
	{"archiving is busy", func(f *fixture) {
		f.pg1.Diagnostics.Inspection.Archiver = &feature.ArchiverStatus{Pending: 3, PendingSince: f.At.Add(-time.Second)}
	}, OK, ""},
	{"disks", func(f *fixture) {
		f.pg1.Diagnostics.Disks[0].Free = 5 << 30
		f.pg2.Diagnostics.Disks[0].Size = 10 << 40 // a small share, but plenty of space
	}, Warning, "disk_low:pg1"},
	{"certificates", func(f *fixture) {
		f.pg1.Diagnostics.CertificateExpiry["ssl_cert_file"] = f.At.AddDate(0, 0, 13)
		f.pg2.Diagnostics.CertificateExpiry["ssl_cert_file"] = f.At
	}, Critical, "certificate_expired:pg2 certificate_expiring:pg1"},
	{"expired certificate that the member reports", func(f *fixture) {
		f.pg2.Diagnostics.CertificateExpiry["ssl_cert_file"] = f.At
		report(f.pg2, problemcode.CertificateExpired)
	}, Critical, "certificate_expired:pg2"},
	{"open API", func(f *fixture) { f.pg1.APIURL = "http://10.0.0.1:8008/patroni" }, Warning, "api_unauthenticated:pg1"},
	{"API as in the guide to a first cluster", func(f *fixture) {
		f.pg1.APIURL, f.pg1.Diagnostics.Authentication = "http://10.0.0.1:8008/patroni", true
	}, OK, "api_unencrypted:pg1"},

	{"minor version", func(f *fixture) { f.pg3.Status.ServerVersion++ }, Warning, "postgres_version_differs:pg3"},
	{"Patroni member", func(f *fixture) {
		f.pg3.Status.Pgregent, f.pg3.Diagnostics, f.pg3.DiagnosticsErr = nil, rest.Diagnostics{}, rest.ErrNoDiagnostics
	}, Warning, "agent_version_differs:pg3 diagnostics_unavailable:pg3"},
	{"Patroni member in failsafe mode", func(f *fixture) { f.runsPatroni("pg3", true) }, Warning, "failsafe_suspended"},
	{"Patroni member without failsafe mode", func(f *fixture) { f.runsPatroni("pg3", false) }, OK, ""},
	{"extensions", func(f *fixture) {
		f.pg2.Diagnostics.Inspection.Extensions = nil
		f.pg3.Diagnostics.Inspection.Extensions["postgis"] = "3.3"
	}, Warning, "extensions_differ:pg2 extensions_differ:pg3"},
	{"faults that the next start would reveal", func(f *fixture) {
		failProbe(f.pg1, feature.ProbeStart, "")
		failProbe(f.pg2, feature.ProbePermissions, "")
		failProbe(f.pg3, feature.ProbeRewind, "pg1")
		failProbe(f.pg3, feature.ProbeProcesses, "")
	}, Warning, "restart_would_fail:pg1 path_unwritable:pg2 rewind_impossible:pg3 process_suspended:pg3"},
	{"a slot definition is ignored", func(f *fixture) { f.configure(`,"slots":{"type":"logical"}`) }, OK, "setting_questionable"},
	{"no standby has its WAL", func(f *fixture) {
		failProbe(f.pg2, feature.ProbeWAL, "")
		failProbe(f.pg3, feature.ProbeWAL, "")
	}, Critical, "failover_impossible restart_would_fail:pg2 restart_would_fail:pg3"},
	{"failed comparison", func(f *fixture) {
		f.pg1.Comparison = &api.Comparison{Member: "pg1"}
		f.pg2.Comparison = &api.Comparison{Error: "timeout"}
	}, Unknown, "not_compared:pg2"},
	{"no comparison with Patroni", func(f *fixture) { f.pg2.Comparison = &api.Comparison{Error: "no profile"} }, OK, "not_compared:pg2"},
	{"older protected settings", func(f *fixture) {
		f.pg1.Status.Pgregent.ProtectedGeneration = 2
		f.pg2.Status.Pgregent.ProtectedGeneration = 1
		f.pg3.Status.Pgregent.ProtectedGeneration = 2
	}, Warning, "protected_settings_lag:pg2"},
	{"checksums", func(f *fixture) { f.pg2.Diagnostics.DataChecksums = new(false) }, Warning, "checksums_differ:pg2"},
	{"a collation library that nothing uses", func(f *fixture) { f.pg2.Diagnostics.Inspection.Collations["libc"] = "2.17" }, OK, ""},
	{"acknowledged warning", func(f *fixture) {
		f.configure(`,"failover":"manual","acknowledged_findings":["failover_manual"]`)
	}, OK, "failover_manual"},
	{"a critical finding cannot be acknowledged", func(f *fixture) {
		f.configure(`,"acknowledged_findings":["member_unreachable"]`)
		fail(f.pg1, errRefused)
	}, Critical, "member_unreachable:pg1"},
	{"ignored finding", func(f *fixture) {
		f.pg3.Status.ServerVersion++
		f.options.IgnoredCodes = append(f.options.IgnoredCodes, "postgres_version_differs")
	}, OK, ""},
}

func TestEvaluate(t *testing.T) {
	for _, test := range slices.Concat(evaluateTests, backupTests, indicatorTests) {
		t.Run(test.name, func(t *testing.T) {
			f := healthy()
			test.change(f)
			result := f.evaluate()
			var got []string
			for _, finding := range result.Findings {
				got = append(got, strings.TrimSuffix(fmt.Sprintf("%s:%s", finding.Code, finding.Member), ":"))
				require.NotEmpty(t, finding.Cause)
				require.NotEmpty(t, finding.Remedy)
			}
			require.Equal(t, test.want, strings.Join(got, " "), "%+v", result.Findings)
			require.Equal(t, test.verdict, result.Verdict)
		})
	}
}

func TestFailoverForecast(t *testing.T) {
	f := healthy()
	require.Equal(t, &Failover{Possible: true, Candidate: "pg2", MayLoseCommits: true, LagBytes: 1000},
		f.evaluate().Failover)

	f = healthy()
	f.synchronous("")
	failover := f.evaluate().Failover
	require.Equal(t, "pg2", failover.Candidate)
	require.False(t, failover.MayLoseCommits)

	f = healthy()
	f.configure(`,"pause":true`)
	require.False(t, f.evaluate().Failover.Possible)

	f = healthy()
	fail(f.pg2, api.ErrNoStatus)
	require.Nil(t, f.evaluate().Failover)
}

func TestText(t *testing.T) {
	f := healthy()
	for _, m := range []*Member{f.pg2, f.pg3} {
		m.Status.Pgregent.ProblemDetails = []problem.Problem{{Code: "custom", Cause: "a|b\nOK:\x1b[2J", Remedy: "fix it"}}
	}
	require.Equal(t, `WARNING: cluster demo: custom (pg2, pg3)
Writes:   applications can write to pg1
Failover: pg2 would take over; commits that have not reached it would be lost (now 1000 bytes of WAL)
Members:  pg1 (leader), pg2, pg3

WARNING custom (pg2, pg3)
  Cause:  a/b OK: [2J
  Remedy: fix it
`, f.evaluate().Text())
}

// Every code of a finding has a valid severity and is produced by a test.
func TestCodes(t *testing.T) {
	paths, err := filepath.Glob("../../problemcode/codes*.go")
	require.NoError(t, err)
	definition := regexp.MustCompile(`= define\w*\("(\w+)"`)
	var findings string
	for _, path := range paths {
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, code := range definition.FindAllStringSubmatch(string(source), -1) {
			require.GreaterOrEqual(t, severityRank(severityOf(problem.Code(code[1]))), 0, code[1])
		}
		_, rows, _ := strings.Cut(string(source), "\n// Findings ")
		findings += rows
	}
	tested := "data_unverified checksums_off" // They need --deep, which these tables do not cover.
	for _, test := range slices.Concat(evaluateTests, backupTests, indicatorTests) {
		tested += " " + test.want
	}
	codes := definition.FindAllStringSubmatch(findings, -1)
	require.NotEmpty(t, codes)
	for _, code := range codes {
		require.Contains(t, tested, code[1])
	}
}

// Healthy standbys do not stream either just after the leader has crashed.
func TestNotStreamingDoesNotSuggestReinit(t *testing.T) {
	f := healthy()
	f.pg2.Status.ReplicationState = ""
	text := f.evaluate().Text()
	require.Contains(t, text, "not streaming")
	require.NotContains(t, text, "reinit")
}

func TestFailoverNamesUnreadySlots(t *testing.T) {
	f := healthy()
	f.configure(`,"slots":{"orders":{"type":"logical","database":"shop","plugin":"pgoutput"}}`)
	f.keys["status"] = `{"optime":5000,"slots":{"orders":3000}}`
	require.Contains(t, f.evaluate().Text(), "may be unable to resume, because pg2 has no ready copy of orders\n")
}

// The agent creates a dropped permanent slot again, so only edit-config resolves these findings for a retired consumer.
func TestIdlePermanentSlotRemedies(t *testing.T) {
	for code, slot := range map[problem.Code]rest.SlotUsage{
		problemcode.ConsumerStalled: {Name: "orders", DelaySeconds: 100},
		problemcode.SlotRetainsWAL:  {Name: "orders", RetainedBytes: 1 << 40},
		problemcode.SlotNearLimit:   {Name: "orders", RetainedBytes: 1 << 29},
		problemcode.SlotInvalidated: {Name: "orders", WALStatus: "lost"},
	} {
		for _, slot.Active = range []bool{false, true} {
			f := healthy()
			f.configure(`,"slots":{"orders":{"type":"logical","database":"shop","plugin":"pgoutput"}}`)
			f.pg1.Diagnostics.MaxRetainedWAL = 1 << 30
			f.pg1.Diagnostics.Slots = []rest.SlotUsage{slot}
			findings := f.evaluate().Findings
			i := slices.IndexFunc(findings, func(found Finding) bool { return found.Code == code })
			require.NotEqual(t, -1, i, code)
			require.Equal(t, !slot.Active, strings.Contains(findings[i].Remedy, "`pgregent edit-config -s slots.orders=null --force`"), code)
		}
	}
}

// A forecast that finds no leader must not run the policy at every step. Allocations stand in for CPU time.
func TestForecastWithoutLeaderIsCheap(t *testing.T) {
	for _, settings := range []string{`,"failover":"manual"`, `,"pause":true`} {
		f := healthy()
		f.configure(settings)
		if strings.Contains(settings, "pause") {
			f.keys["lease"] = `{"paused":true,` + f.keys["lease"][1:]
		}
		f.inSites("east", "west", "north")
		f.evaluate()
		require.Less(t, testing.AllocsPerRun(1, func() { Evaluate(f.Facts, f.options) }), 20000.0, settings)
	}
}

// A rolling restart would move the leader away from a value that only it has.
func TestPendingAlterSystemNamesEditConfig(t *testing.T) {
	f := healthy()
	f.keys["members/pg1"] = strings.Replace(f.keys["members/pg1"], "{",
		`{"pending_restart":true,"pending_restart_reason":{"shared_buffers":{"old_value":"32MB","new_value":"48MB"}},`, 1)
	require.NotContains(t, f.evaluate().Text(), "edit-config")
	f.pg1.Comparison = &api.Comparison{Member: "pg1"}
	f.pg1.Comparison.Profile.Settings = map[string]feature.EffectiveSetting{"shared_buffers": {Altered: true}}
	require.Regexp(t, "edit-config -p shared_buffers=48MB.*RESET shared_buffers.*--rolling --pending", f.evaluate().Text())
}
