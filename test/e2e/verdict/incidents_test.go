package verdict

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// incidents holds situations that earlier versions have misreported or overlooked. Each begins with a testbed without members.
// If the field names is empty, pgregent must tolerate or repair the incident, and every output must say OK.
var incidents = []condition{{
	name:   "superuser-password-changed",
	inject: steps(build(), sql(leader, "ALTER ROLE postgres PASSWORD 'changed by hand'")),
}, {
	name:   "logins-refused",
	inject: steps(build(), deleteSharedMemory(standby), awaitSessions(standby)),
}, {
	name:   "witness-certificate-expired",
	inject: steps(returnWitnessWithExpiredCertificate, awaitFinding("dcs_voter_unreachable")),
	names:  "certificate",
}, {
	name: "collation-stale",
	inject: steps(build(), sql(leader, "CREATE COLLATION german (PROVIDER = icu, LOCALE = 'de', VERSION = '1')",
		"CREATE TABLE names (name text COLLATE german UNIQUE)")),
	names: "REINDEX",
}, {
	name:   "wraparound-behind-a-slot",
	inject: adoptAgedServer,
	names:  `slot "?stale`,
}, {
	name: "network-partitioned",
	inject: steps(onMachines(false), func(b *testbed) error {
		for i, m := range b.Members {
			rig.Partition(&b.t, m.Namespace, b.Members[(i+1)%len(b.Members)].Namespace)
		}
		return nil
	}),
	names: "network",
}, {
	name:   "name-server-down",
	inject: onMachines(true),
}, {
	name:   "minor-release-installed",
	inject: installMinorRelease,
	names:  "pgregent restart",
}, {
	name: "standbys-fall-behind",
	inject: steps(build(), sql(standbys, "SELECT pg_wal_replay_pause()"),
		sql(leader, "SELECT pg_logical_emit_message(true, 'load', repeat('x', 1 << 20)) FROM generate_series(1, 70)")),
	names: "pg_wal_replay_resume",
}, {
	name: "vanished-client-keeps-its-sessions",
	inject: steps(build("--set", "postgresql.parameters.max_connections=30"),
		sql(leader, "CREATE USER app PASSWORD 'secret'", "CREATE DATABASE shop OWNER app"),
		session(leader, "CREATE TABLE stock AS SELECT 0 AS n", "COMMIT", "BEGIN", "UPDATE stock SET n = 1"),
		exhaustConnections(leader, "app")),
	names: "max_connections|connection slots",
}, {
	name:   "setting-rejected",
	inject: steps(build(), editConfig("postgresql.parameters.huge_pages=on")),
	names:  "huge_pages",
}, {
	name:   "repository-emptied",
	inject: steps(withBackups, shell(leader, "rm -r $ARCHIVE/*"), switchWAL),
	names:  "pgregent backup enable",
}, {
	name:   "repository-full",
	inject: steps(withBackups, shell(leader, "! cat /dev/zero > $ARCHIVE/ballast"), writeIncompressibleWAL),
	names:  "repository is full",
}, {
	name: "repository-unreadable",
	// The agents of this test may override permissions.
	inject: steps(withBackups, shell(leader, "cd $ARCHIVE; for f in *; do mv $f .$f; ln -s $f $f; done"), switchWAL),
	names:  "symbolic links",
}, {
	name: "backup-manifest-lost",
	inject: steps(withBackups, shell(leader, "rm $ARCHIVE/backup/pgregent/2*/backup.manifest"),
		shell(leader, "pgregent backup test || true")),
	names: "manifest",
}, {
	name: "slot-outlives-a-restore",
	inject: steps(withBackups, editConfig("slots.orders.type=logical", "slots.orders.database=postgres", "slots.orders.plugin=pgoutput"),
		awaitTrue(leader, "EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'orders')"),
		sql(leader, "SELECT pg_create_restore_point('good')", "CREATE TABLE discarded ()"),
		shell(leader, "pgregent restore --in-place --to-name good --force")),
	names: "slot.*orders",
}, {
	name: "subscription-commits-asynchronously",
	inject: steps(build(), func(b *testbed) error {
		b.Subscribe(", synchronous_commit = local")
		return nil
	}),
	names: "ALTER SUBSCRIPTION",
}, {
	name: "plugin-not-allowed-on-standbys",
	inject: steps(useVersion("18"), build("--set", "postgresql.parameters.wal_level=logical"),
		alterSystem(standbys, "SET output_plugin_libraries = pgoutput"),
		editConfig("slots.cdc.type=logical", "slots.cdc.database=postgres", "slots.cdc.plugin=test_decoding")),
	names: "output_plugin_libraries",
}}

// buildWith creates a cluster of three members. prepare is called before each starts, and returns its options.
func (b *testbed) buildWith(prepare func(*initrig.Member) []string, initOptions ...string) {
	for i := 1; i <= 3; i++ {
		m := b.NewMember(fmt.Sprint("pg", i))
		if options := prepare(m); i == 1 {
			m.Init(append(options, initOptions...)...)
		} else {
			m.StartJoin(options...)
			m.AwaitReady()
		}
	}
	b.leader = b.AwaitHealthy()
	b.standbys = b.allBut(b.leader)
}

func noOptions(*initrig.Member) []string { return nil }

// build creates a healthy cluster with the given options of init.
func build(options ...string) step {
	return func(b *testbed) error {
		b.buildWith(noOptions, options...)
		b.admitTestUser()
		return b.awaitOK()
	}
}

func useVersion(major string) step {
	return func(b *testbed) error {
		b.BinDir = postgrestest.BinDir(&b.t, major)
		return nil
	}
}

// withBackups creates a cluster with a tested backup in a small file system, which steps know as $ARCHIVE.
func withBackups(b *testbed) error {
	return steps(build("--backup", b.mountRepository(b.archiveDir()), "--set", "postgresql.parameters.wal_level=logical"), awaitRestoreTest)(b)
}

// writeIncompressibleWAL fills a segment, for which the space that pgregent keeps in reserve does not suffice.
var writeIncompressibleWAL = steps(sql(leader,
	"SELECT pg_logical_emit_message(true, 'load', string_agg(uuid_send(gen_random_uuid()), '')) FROM generate_series(1, 500000)"), switchWAL)

var awaitRestoreTest = eventually(shell(leader, "pgregent status | grep -q 'test: *passed'"))

// mountRepository mounts a small file system, which only this test sees, and returns dir.
func (b *testbed) mountRepository(dir string) string {
	require.NoError(b.t, os.MkdirAll(dir, 0o700))
	require.NoError(b.t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64m,mode=1777"))
	b.t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// onMachines creates a cluster whose members have a machine and a host name each. It can then stop the name server.
func onMachines(stopsNameServer bool, options ...string) step {
	return func(b *testbed) error {
		machines := rig.NewSwitch(&b.t, 3)
		names := initrig.StartNameServer(&b.t)
		b.buildWith(func(m *initrig.Member) []string {
			m.Namespace = machines[len(b.Members)-1]
			m.Host, m.PGPort, m.APIPort = m.Name, 5432, 8008
			names.Set(m, m.Namespace.Address(1))
			return []string{"--listen", "0.0.0.0"}
		}, options...)
		err := b.awaitOK()
		names.IsDown.Store(stopsNameServer)
		return err
	}
}

func returnWitnessWithExpiredCertificate(b *testbed) error {
	b.leader = b.Init("pg1", initrig.CommitAlone)
	b.Join("pg2")
	witness := b.Join("pg3", "--witness")
	err := b.awaitOK()
	witness.Stop()
	witness.ExpireCertificate(b.leader)
	witness.Start()
	return err
}

// installMinorRelease replaces the files of the running servers with a release whose PL/pgSQL they cannot load.
func installMinorRelease(b *testbed) error {
	older, newer := requireProgram(&b.t, "PGREGENT_PG15_OLDER"), requireProgram(&b.t, "PGREGENT_PG15_NEWER")
	b.buildWith(func(m *initrig.Member) []string {
		b.BinDir = m.InstallRelease(older)
		return nil
	})
	err := b.awaitOK()
	for _, m := range b.Members {
		m.InstallRelease(newer)
	}
	return err
}

// adoptAgedServer creates the cluster from a server on which a slot has kept VACUUM from freezing for two billion transactions.
func adoptAgedServer(b *testbed) error {
	old := &initrig.Member{Dir: filepath.Join(b.RootDir, "old"), PGPort: postgrestest.FreePort(&b.t)}
	require.NoError(b.t, os.Mkdir(old.Dir, 0o700))
	b.t.Cleanup(func() { _ = b.shell(old, "pg_ctl stop --mode immediate", "") }) // in case it is not adopted
	err := b.shell(old, `initdb -N -k -U postgres --auth-local=peer --auth-host=scram-sha-256
		printf "wal_level = logical\nunix_socket_directories = '$PWD'\n" >> data/postgresql.conf
		pg_ctl -l log start
		psql -U postgres -c "SELECT pg_create_logical_replication_slot('stale', 'pgoutput')"
		oldest=$(psql -U postgres -Atc 'SELECT min(datfrozenxid::text::int) FROM pg_database')
		pg_ctl stop
		head -c 256k /dev/zero > data/pg_xact/07F8
		pg_resetwal -x $((2040 << 20)) -u $oldest data
		pg_ctl -l log start`, "")
	if err == nil {
		b.buildWith(noOptions, "--adopt", old.Dir+"/data")
	}
	return err
}
