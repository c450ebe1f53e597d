# Run by "make lint". The depguard rules are the import boundaries that ARCHITECTURE.md describes; they do not apply to tests.
version: "2"
run:
  timeout: 20m
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
linters:
  default: none
  enable: [depguard, forbidigo, gochecknoinits, govet, ineffassign, revive, staticcheck, unused]
  settings:
    depguard:
      rules:
        library:
          files: ["**/dcs/**", "**/ha/**", "**/postgres/**", "**/callbacks/**", "**/internal/wire/api/**", "**/internal/agent/callbackrunner/**", "**/internal/wire/cluster/**", "**/internal/core/policy/**", "**/internal/rest/**", "!**/test/**", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/cmd, desc: "the library does not import programs" }
        programs:
          # docgen generates documentation from the library's tables. pgregent-etcd marks the lease record in a restored snapshot.
          files: ["**/cmd/**", "!**/cmd/internal/docgen/*.go", "!**/cmd/internal/embedded/server/restoredrecord.go", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/internal/core/policy, desc: "a program decides nothing; use ha or ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/core/lease, desc: "a program decides nothing; use ha or ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/agent, desc: "a program decides nothing; use ha or ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/ops, desc: "a program decides nothing; use ha or ha/admin" }
        commandline:
          files: ["**/cmd/internal/ctl/*.go", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/internal/rest, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/wire/api, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/diagnose/check, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/diagnose/forecast, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/embedded, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/service/backups, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/internal/service/restores, desc: "the command line reaches a cluster through ha/admin" }
            - { pkg: github.com/pgregent/pgregent/dcs/, desc: "the command line reaches a cluster through ha/admin" }
        operations:
          files: ["**/internal/ops/*.go", "!$test"]
          deny:
            - { pkg: net/http, desc: "an operation knows nothing of its transport" }
            - { pkg: github.com/pgregent/pgregent/internal/rest, desc: "an operation knows nothing of its transport" }
            - { pkg: github.com/pgregent/pgregent/internal/agent, desc: "an operation reaches a member through ops.Member" }
        transport:
          files: ["**/internal/rest/*.go", "!**/internal/rest/loopmetrics.go", "!$test"] # The metrics name the policy's tasks.
          deny:
            - { pkg: github.com/pgregent/pgregent/internal/core/policy, desc: "the REST API decides nothing; call internal/ops" }
            - { pkg: github.com/pgregent/pgregent/internal/agent, desc: "the REST API decides nothing; call internal/ops" }
        deadcode:
          files: ["**/cmd/daemon/*.go", "**/cmd/internal/setup/*.go", "!$test"]
          deny:
            - { pkg: text/template, desc: "it keeps the linker from removing unused methods, which costs the daemon 4 MB of memory" }
        etcdserver:
          files: ["$all", "!**/cmd/internal/embedded/server/*.go", "!**/cmd/pgregent-etcd/*.go"]
          deny:
            - { pkg: go.etcd.io/etcd/server, desc: "only pgregent-etcd links the etcd server" }
            - { pkg: github.com/pgregent/pgregent/cmd/internal/embedded/server, desc: "only pgregent-etcd links the etcd server" }
        dcs:
          files: ["**/dcs/**", "**/internal/core/lease/*.go", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/postgres, desc: "the DCS and the lease know nothing of PostgreSQL" }
            - { pkg: github.com/pgregent/pgregent/ha, desc: "the HA loop depends on the DCS, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/wire/api, desc: "the HA loop depends on the DCS, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/wire/cluster, desc: "the HA loop depends on the DCS, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/core/policy, desc: "the HA loop depends on the DCS, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/rest, desc: "the HA loop depends on the DCS, not the reverse" }
        postgres:
          files: ["**/postgres/**", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/dcs, desc: "the controller knows nothing of a DCS" }
            - { pkg: github.com/pgregent/pgregent/ha, desc: "the HA loop depends on the controller, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/wire/api, desc: "the HA loop depends on the controller, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/wire/cluster, desc: "the HA loop depends on the controller, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/core/policy, desc: "the HA loop depends on the controller, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/internal/rest, desc: "the HA loop depends on the controller, not the reverse" }
        loop:
          files: ["**/ha/*.go", "**/ha/rest/*.go", "**/internal/wire/api/*.go", "**/internal/rest/*.go", "**/internal/agent/**", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/postgres/local, desc: "the program chooses the controller" }
            - { pkg: github.com/pgregent/pgregent/dcs/, desc: "the program chooses the DCS backend" }
        backuptool:
          files: ["**/ha/**", "**/internal/**", "**/postgres/backup/*.go", "!**/cmd/**", "!**/test/**", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/postgres/backup/, desc: "the program chooses the backup tool" }
        services:
          files: ["**/internal/service/backups/*.go", "**/internal/service/restores/*.go", "**/internal/service/protected/*.go", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/internal/agent, desc: "a service runs next to the agent; package ha connects them" }
            - { pkg: github.com/pgregent/pgregent/internal/rest$, desc: "the REST API calls the services, not the reverse" }
            - { pkg: github.com/pgregent/pgregent/postgres/local, desc: "the program chooses the controller" }
            - { pkg: github.com/pgregent/pgregent/dcs/, desc: "the program chooses the DCS backend" }
        agent:
          files: ["**/internal/agent/**", "**/internal/wire/api/*.go", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/ha/rest, desc: "the HA loop takes its types from internal/wire/api" }
            - { pkg: github.com/pgregent/pgregent/internal/rest, desc: "the HA loop takes its types from internal/wire/api" }
            - { pkg: github.com/pgregent/pgregent/internal/service/backups, desc: "the HA loop never waits for a service" }
            - { pkg: github.com/pgregent/pgregent/internal/service/restores, desc: "the HA loop never waits for a service" }
            - { pkg: net/http, desc: "the HA loop reaches other members through peers.Client" }
        components:
          files: ["**/internal/agent/*/*.go", "!$test"]
          deny:
            - { pkg: github.com/pgregent/pgregent/internal/agent$, desc: "a component does not know its owner" }
            - { pkg: os$, desc: "a component does I/O only through its dependencies, which yield the scheduler" }
            - { pkg: os/exec, desc: "a component does I/O only through its dependencies, which yield the scheduler" }
        base:
          files: ["**/internal/agent/component/*.go", "**/internal/agent/journal/*.go", "!$test"]
          list-mode: lax
          allow: [github.com/pgregent/pgregent/internal/agent/component]
          deny:
            - { pkg: github.com/pgregent/pgregent/internal/agent/, desc: "this package is below the other components" }
        pure:
          files:
            - "**/internal/core/policy/*.go"
            - "**/internal/wire/cluster/*.go"
            - "**/internal/core/ancestry/*.go"
            - "**/internal/config/dynconfig/*.go"
            - "**/internal/format/pyvalue/*.go"
            - "**/internal/format/redact/*.go"
            - "**/internal/pg/slotname/*.go"
            - "**/internal/format/spelling/*.go"
            - "**/internal/format/versioned/*.go"
            - "**/ha/events/*.go"
            - "**/internal/core/lease/*.go"
            - "**/internal/core/syncrep/*.go"
            - "**/internal/core/fencerules/*.go"
            - "**/postgres/wal/*.go"
            - "!$test"
          deny:
            - { pkg: os, desc: "this package does no I/O" }
            - { pkg: net$, desc: "this package does no I/O" }
            - { pkg: net/http, desc: "this package does no I/O" }
            - { pkg: syscall, desc: "this package does no I/O" }
            - { pkg: log, desc: "this package does no I/O" }
            - { pkg: context, desc: "this package does not block" }
            - { pkg: math/rand, desc: "this package is deterministic" }
            - { pkg: crypto/rand, desc: "this package is deterministic" }
    forbidigo:
      analyze-types: true
      forbid:
        - { pattern: '^time\.Sleep$', msg: "wait for a condition with a deadline, or use testing/synctest" }
        - { pattern: '^time\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker)$', msg: "a pure package gets the time as an argument" }
        - { pattern: '^rand\.(N|Int|IntN|Int64N|Uint64|Uint64N|Float64|Perm|Shuffle|Text|Read)$', msg: "the simulation draws only from its seed" }
    revive:
      rules:
        - { name: dot-imports }
        - { name: exported, arguments: [disableStutteringCheck] }
        - { name: package-comments }
    staticcheck:
      # ST1005: errors may start with the name of a product or with patronictl's wording.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1005, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
  exclusions:
    rules:
      - { linters: [forbidigo], text: 'time\.Sleep', path-except: '_test\.go$' }
      - { linters: [forbidigo], text: "a pure package", path: '_test\.go$' }
      - { linters: [forbidigo], text: "a pure package", path-except: '^(ha/events|internal/(policy|cluster|ancestry|dynconfig|pyvalue|redact|slotname|spelling|versioned|lease|syncrep|fencerules)|postgres/wal)/' }
      - { linters: [forbidigo], text: "the simulation draws", path-except: '^internal/testing/sim/' }
formatters:
  enable: [gofmt]
