package samefile

// home returns the test case that bootstraps the cluster that other cases join and follow.
func home() testCase {
	return testCase{name: "new", calls: 2, file: `
bootstrap:
  initdb:
  - encoding: UTF8
  - locale: '"C.UTF-8"'
  - auth-host: scram-sha-256
  - data-checksums
  - no-sync
  post_init: <SCRIPTS>/post_init 'two words' --flag
  dcs:
    slots: {site: {type: physical}}
    postgresql:
      parameters: {max_connections: "60", wal_level: logical, max_worker_processes: 9}
postgresql:
  callbacks:
    on_start: <SCRIPTS>/callback --role-is
    on_stop: <SCRIPTS>/callback
    on_restart: <SCRIPTS>/callback
    on_reload: /bin/true
    on_role_change: <SCRIPTS>/callback
  parameters:
    archive_mode: "on"
    archive_command: mkdir -p <ROOT>/archive; cp %p <ROOT>/archive/%f
    work_mem: 9MB
    random_page_cost: 1.5
    autovacuum: yes
`, scripts: map[string]string{
		"post_init": `psql -X -d "$3" -c 'CREATE TABLE made (a int)' -c "SELECT pg_create_physical_replication_slot('made_by_hand', true)"`,
		"callback":  ""}}
}

// statusBootstrapFailed is pgregent's status after a failed bootstrap. Patroni exits instead.
const statusBootstrapFailed = "uninitialized stopped <nil>"

// allScripts configures the scripts that run on a leader change.
const allScripts = `
postgresql:
  basebackup: [checkpoint: fast]
  callbacks: {on_start: <SCRIPTS>/callback, on_stop: <SCRIPTS>/callback, on_restart: <SCRIPTS>/callback, on_role_change: <SCRIPTS>/callback}
  pre_promote: <SCRIPTS>/pre_promote --now
  before_stop: <SCRIPTS>/before_stop
`

var gates = map[string]string{"callback": "", "pre_promote": "", "before_stop": ""}

// copyScript is the body of a script that populates the data directory.
const copyScript = `mkdir -p -m 700 "$datadir" && cp -a <HOME>/backup/. "$datadir"`

func testCases() []testCase {
	return []testCase{
		{name: "own methods", joins: true, calls: 4, file: `
postgresql:
  create_replica_methods: [first, second, third, basebackup]
  first:
    command: <SCRIPTS>/first --literal 'two words'
    keep_data: false
    threshold: 10240
    ratio: 0.5
    compress: yes
    text: "30"
    nothing:
  second:
    command: <SCRIPTS>/second
    no_params: True
    no_leader: 1
    keep_data: no
    retries: 2
  basebackup:
  - checkpoint: fast
  - max-rate: '"100M"'
  - no-sync
  - format: tar
  bin_name:
    pg_basebackup: <SCRIPTS>/pg_basebackup
`, scripts: map[string]string{"first": "exit 1", "second": "exit 3", "third": "kill -9 $$",
			"pg_basebackup": `exec <BIN>/pg_basebackup "$@"`}},

		{name: "a script that copies", joins: true, calls: 1, file: `
postgresql:
  create_replica_method: [fetch]
  recovery_conf:
    restore_command: cp <HOME>/archive/%f %p
    recovery_target_timeline: latest
`, scripts: map[string]string{"fetch": copyScript}},

		{name: "basebackup as a mapping", joins: true, calls: 1, file: `
tags: {nofailover: true, noloadbalance: true, clonefrom: false}
postgresql:
  basebackup: {checkpoint: fast, max-rate: 100M, label: '"a copy"', compress: gzip, username: somebody}
  bin_name: {pg_basebackup: <SCRIPTS>/pg_basebackup}
  parameters: {recovery_min_apply_delay: 5s, hot_standby_feedback: on}
`, scripts: map[string]string{"pg_basebackup": `exec <BIN>/pg_basebackup "$@"`}},

		{name: "from the archive", joins: true, until: "replica running in archive recovery", file: `
tags: {nostream: true}
postgresql:
  basebackup: [checkpoint: fast]
  recovery_conf:
    restore_command: cp <HOME>/archive/%f %p
    archive_cleanup_command: /bin/true %r
    recovery_min_apply_delay: 300
    recovery_target_time: '2030-01-01'
`},

		{name: "backup with a target", calls: 3, queries: []string{madeRows}, file: `
bootstrap:
  method: from_backup
  from_backup:
    command: <SCRIPTS>/from_backup 'the first'
    source: archive-1
    retries: 3
    recovery_conf:
      restore_command: cp <HOME>/archive/%f %p
      recovery_target_name: before
      recovery_target_action: promote
  post_bootstrap: <SCRIPTS>/post_bootstrap
  post_init: <SCRIPTS>/nothing
  pg_hba:
  - host all all 127.0.0.1/32 md5
  - host replication replicator 127.0.0.1/32 md5
postgresql:
  pg_hba:
  callbacks: {on_start: <SCRIPTS>/on_start, on_role_change: <SCRIPTS>/on_role_change}
`, scripts: map[string]string{"from_backup": copyScript, "post_bootstrap": "", "on_start": "", "on_role_change": ""}},

		{name: "backup that is prepared", calls: 1, queries: []string{madeRows}, file: `
bootstrap:
  method: pgbackrest_like
  pgbackrest_like:
    command: <SCRIPTS>/restore --datadir=<DATA>
    keep_existing_recovery_conf: True
    no_params: True
`, scripts: map[string]string{"restore": copyScript + ` && touch "$datadir/recovery.signal" &&
echo "restore_command = 'cp <HOME>/archive/%f %p'" >>"$datadir/postgresql.auto.conf"`}},

		{name: "backup with its WAL", calls: 1, stops: true, queries: []string{madeRows}, file: `
bootstrap:
  method: plain
  plain: {command: <SCRIPTS>/plain, keep_existing_recovery_conf: "", scope: ignored}
postgresql:
  before_stop: <SCRIPTS>/before_stop
  callbacks: {on_stop: <SCRIPTS>/on_stop}
`, scripts: map[string]string{"plain": copyScript, "before_stop": "exit 1", "on_stop": ""}},

		{name: "backup that fails", calls: 1, until: statusBootstrapFailed, file: `
bootstrap:
  method: broken
  broken: {command: <SCRIPTS>/broken}
`, scripts: map[string]string{"broken": copyScript + "; exit 2"}},

		{name: "post_init that fails", calls: 1, until: statusBootstrapFailed, file: `
bootstrap:
  initdb: {encoding: UTF8, locale: C, no-sync: ""}
  post_init: <SCRIPTS>/broken
`, scripts: map[string]string{"broken": "exit 2"}},

		{name: "standby cluster", calls: 2, until: "standby_leader running streaming", file: `
bootstrap:
  dcs:
    standby_cluster:
      host: 127.0.0.1
      port: "<HPORT>"
      primary_slot_name: site
      create_replica_methods: [fetch, basebackup]
      restore_command: cp <HOME>/archive/%f %p
      archive_cleanup_command: /bin/true %r
      recovery_min_apply_delay: 300
    slots:
      plain: {type: physical}
      here: {type: physical, cluster_type: standby}
      there: {type: physical, cluster_type: primary}
      logical: {type: logical, database: postgres, plugin: test_decoding}
postgresql:
  fetch: {command: <SCRIPTS>/fetch, speed: 5}
  callbacks: {on_start: <SCRIPTS>/callback, on_role_change: <SCRIPTS>/callback, on_stop: <SCRIPTS>/callback}
`, scripts: map[string]string{"fetch": copyScript, "callback": ""},
			then: &testCase{name: "second", joins: true, stops: true, file: `
tags: {clonefrom: yes}
postgresql:
  callbacks: {on_start: <SCRIPTS>/callback, on_stop: <SCRIPTS>/callback}
`, scripts: map[string]string{"callback": ""}}},

		{name: "standby cluster of several hosts", until: "standby_leader running streaming", file: `
bootstrap:
  dcs:
    standby_cluster: {host: "127.0.0.2,127.0.0.1", port: <HPORT>, recovery_min_apply_delay: 5s}
postgresql:
  basebackup: [checkpoint: fast]
`},

		{name: "standby cluster from the archive", calls: 1, until: "standby_leader running in archive recovery", file: `
bootstrap:
  dcs:
    standby_cluster:
      restore_command: cp <HOME>/archive/%f %p
      create_replica_methods: [basebackup, fetch]
postgresql:
  fetch: {command: <SCRIPTS>/fetch, no_leader: true}
`, scripts: map[string]string{"fetch": copyScript}, then: &testCase{name: "own methods there", joins: true, file: `
postgresql:
  create_replica_methods: [own, basebackup]
  own: {command: <SCRIPTS>/own}
  basebackup: [checkpoint: fast]
`, scripts: map[string]string{"own": "exit 1"}}},

		{name: "slots", file: `
bootstrap:
  initdb: [no-sync]
  dcs:
    postgresql: {parameters: {wal_level: logical}}
`, then: &testCase{name: "second", joins: true, file: `
postgresql: {basebackup: [checkpoint: fast]}
`, then: &testCase{name: "third", joins: true, file: `
tags: {replicatefrom: second}
postgresql: {basebackup: [checkpoint: fast]}
`}}, changes: []change{
			// pgregent's API refuses to add an invalid name, but patronictl writes to the DCS.
			{marker: "zz_1", stored: `{"slots": {"typed": {"type": "physical"}, "empty": {}, "null": null, "zero": 0,
				"changes": {"type": "logical", "database": "postgres", "plugin": "test_decoding"},
				"incomplete": {"type": "logical"}, "With-Dash": {"type": "physical"}, "zz_1": {"type": "physical"}}}`},
			{marker: "zz_2",
				config: `{"ignore_slots": [{"name": "kept_by_name", "type": "physical"}, {"plugin": "test_decoding", "database": "postgres"}],
				"member_slots_ttl": "10min", "slots": {"typed": null, "empty": null, "zz_2": {"type": "physical"}}}`},
			// Patroni would drop these slots in any cycle before it has read ignore_slots.
			{marker: "zz_3", sql: []string{"SELECT pg_create_physical_replication_slot('kept_by_name')",
				"SELECT pg_create_logical_replication_slot('kept_by_plugin', 'test_decoding')"}, config: `{"slots": {"zz_3": {}}}`},
			{marker: "zz_4", config: `{"member_slots_ttl": 0, "slots": {"changes": null, "zz_4": {}}}`},
		}},

		{name: "failover slots", pg: "18", file: `
bootstrap:
  initdb: [no-sync]
  dcs:
    slots: {changes: {type: logical, database: postgres, plugin: pgoutput}, plain: {type: physical}}
    postgresql: {parameters: {wal_level: logical}}
`},

		{name: "data that is kept", file: `
bootstrap:
  initdb: [no-sync]
`, then: &testCase{name: "with data", joins: true, file: `
postgresql:
  create_replica_methods: [keeps, removes, basebackup]
  removes: {command: <SCRIPTS>/removes, no_params: true, datadir: <DATA>}
  keeps: {command: <SCRIPTS>/keeps, keep_data: true}
  basebackup: [checkpoint: fast]
`, scripts: map[string]string{"removes": "exit 1", "keeps": "exit 1"}}, changes: []change{{reinitialize: true, calls: [2]int{0, 4}}}},

		{name: "handover", calls: 1, file: `
bootstrap:
  initdb: [no-sync]
` + allScripts, scripts: gates, then: &testCase{name: "second", joins: true, calls: 1, file: allScripts, scripts: gates},
			changes: []change{{post: `{"leader": "pg1", "candidate": "second"}`, until: [2]string{statusStreaming, statusPrimary}, calls: [2]int{4, 3}}}},
	}
}

// madeRows shows how much of the source's WAL was replayed.
const madeRows = `SELECT 'rows', string_agg(a::text, ' ' ORDER BY a) FROM made`
