//go:build linux

package local

import (
	"context"
	"errors"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/copies"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/prewarm"
	"github.com/pgregent/pgregent/postgres/local/internal/probe"
	"github.com/pgregent/pgregent/postgres/local/internal/upgrade"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// rig is a server under test.
type rig struct {
	*Server
	rigFeatures
	t    *testing.T
	proc *pgtest.Server
}

// rigFeatures holds the features of a rig, so that a test can call their methods on the rig.
type rigFeatures struct {
	feature.AccessChecker
	feature.SessionProber
	feature.Prober
	feature.Profiler
	feature.Inspector
	feature.Verifier
	feature.Prewarmer
	feature.Upgrader
	feature.LostClusterRestorer
	copier *copies.Copier
}

// allFeatures are those of the daemon. Their public packages import this one, so its tests cannot import them.
var allFeatures = []Feature{component.AsFeature(copies.Attach), component.AsFeature(upgrade.Attach),
	component.AsFeature(prewarm.Attach), component.AsFeature(probe.Attach)}

// use makes s, which has all features, the server under test.
func (r *rig) use(s *Server) {
	f := feature.Of(s.Capabilities())
	r.Server = s
	r.rigFeatures = rigFeatures{f.Access, f.ProbeSessions, f.Probe, f.Profile, f.Inspect, f.Verify, f.Prewarm, f.Upgrade, f.LostCluster,
		f.Copies.(*copies.Copier)}
}

// newRig opens a server with its own data directory. change, if not nil, modifies the configuration.
func newRig(t *testing.T, major string, change func(*Config)) *rig {
	t.Helper()
	cfg := valid(t)
	cfg.BinDir, cfg.BinNames = postgrestest.BinDir(t, major),
		map[string]string{"initdb": pgtest.CachingInitdb(t, major)}
	cfg.Listen = net.JoinHostPort("127.0.0.1", strconv.Itoa(postgrestest.FreePort(t)))
	cfg.Superuser.Password, cfg.Replication.Password = "canary-4711", "canary-4712"
	cfg.InitdbOptions = []string{"auth=scram-sha-256", "locale=C", "no-instructions"}
	cfg.BootstrapHBA = []string{"host replication all 127.0.0.1/32 scram-sha-256"}
	if change != nil {
		change(&cfg)
	}
	s, err := Open(cfg, allFeatures...)
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{t: t}
	r.use(s)
	t.Cleanup(func() { s.Close() })
	return r
}

func (r *rig) settings() postgres.Settings {
	return postgres.Settings{UseSlots: true, Parameters: map[string]string{
		"unix_socket_directories": "", "shared_buffers": "16MB",
		"wal_retrieve_retry_interval": "200ms", // the default of 5 s would dominate some tests
	}}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) start(role postgres.Role, s postgres.Settings, up postgres.Upstream) {
	r.t.Helper()
	ctx := r.t.Context()
	_, err := r.Configure(ctx, s, role, up)
	r.must(err)
	command, err := r.Command(ctx, role)
	r.must(err)
	r.proc = pgtest.Start(r.t, command)
	r.must(r.WaitAccepting(ctx, r.proc.PID()))
}

// primary bootstraps a cluster.
func (r *rig) primary() *rig {
	r.t.Helper()
	r.must(r.Initdb(r.t.Context(), nil))
	r.start(postgres.RolePrimary, r.settings(), postgres.Upstream{})
	r.must(r.PrepareCluster(r.t.Context()))
	return r
}

func (r *rig) source() postgres.Source {
	return postgres.Source{Name: "source", Host: "127.0.0.1", Port: r.port}
}

// slotsAt reconciles the server to the given unused physical slots.
func (r *rig) slotsAt(at map[string]wal.LSN) error {
	w := postgres.DesiredSlots{LeaderKnown: true, Wanted: map[string]postgres.DesiredSlot{}}
	for name, at := range at {
		w.Wanted[name] = postgres.DesiredSlot{At: at}
	}
	_, err := r.SyncSlots(r.t.Context(), w)
	return err
}

// session opens a session for the test itself, in the given database or, if that is "", in the agent's. The agent's
// logins give up after three seconds, which a busy machine can exceed, so this tries again.
func (r *rig) session(database string, params map[string]string) *pgconn.PgConn {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	connect := r.client.ConnectLocal
	if database != "" {
		connect = func(ctx context.Context, params map[string]string) (*pgconn.PgConn, error) {
			return r.client.ConnectLocalWithoutFallback(ctx, database, params)
		}
	}
	for {
		if conn, err := connect(ctx, params); !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			r.must(err)
			return conn
		}
	}
}

func (r *rig) sql(statement string) string {
	r.t.Helper()
	conn := r.session("", nil)
	defer pgsql.Close(conn)
	value, err := pgsql.QueryText(r.t.Context(), conn, statement)
	r.must(err)
	return value
}

// reconfigure changes the options for clones, rewinds and bootstraps, and discards the state of those components and of
// the archiver.
func (r *rig) reconfigure(change func(*Config)) {
	change(&r.cfg)
	r.createDataComponents()
}

// recreateComponents applies a change of r.cfg, and discards the state of all components and features.
func (r *rig) recreateComponents() {
	r.createComponents()
	r.attachFeatures(allFeatures, datadir.UpgradeRecord{})
	r.use(r.Server)
}
