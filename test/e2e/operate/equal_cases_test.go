package operate

// cliCase is one invocation of both CLIs. Scope goes into the configuration file.
type cliCase struct {
	Scope   string            `json:"scope"`
	Args    []string          `json:"args"`
	Input   string            `json:"input,omitempty"`
	Answers map[string]string `json:"answers,omitempty"` // responses of the members' REST APIs
	Files   map[string]string `json:"files,omitempty"`   // created under DIR
	Env     []string          `json:"env,omitempty"`
	Own     string            `json:"own,omitempty"` // why the output differs intentionally; only the exit code is compared
	Want    result            `json:"want"`
}

func args(a ...string) []string { return a }

// intendedDifference marks an intended difference.
func intendedDifference(why string, c cliCase) cliCase {
	c.Own = why
	return c
}

// cliCases returns the invocations to compare.
func cliCases() (all []cliCase) {
	scopes := []string{"three", "plain", "empty", "initializing", "leaderless", "ghost", "sync", "quorum", "tags",
		"waiting", "pending", "standby", "old", "broken", "wörter"}
	for _, scope := range scopes {
		for _, format := range []string{"pretty", "tsv", "json", "yaml"} {
			all = append(all, cliCase{Scope: scope, Args: args("list", "-f", format)},
				cliCase{Scope: scope, Args: args("list", "-e", "--format", format, scope)})
		}
		all = append(all, cliCase{Scope: scope, Args: args("topology")},
			cliCase{Scope: scope, Args: args("show-config", scope)})
		dsn := cliCase{Scope: scope, Args: args("dsn")}
		if scope == "ghost" {
			dsn = intendedDifference("the leader has no member key: Patroni exits with a traceback", dsn)
		}
		all = append(all, dsn)
	}
	for _, format := range []string{"pretty", "tsv", "json", "yml"} {
		for _, scope := range []string{"three", "plain", "empty", "leaderless"} {
			all = append(all, cliCase{Scope: scope, Args: args("history", "-f", format)})
		}
	}
	all = append(all, cliCase{Scope: "words", Args: args("show-config")})
	all = append(all, readOnlyCases()...)
	all = append(all, configCases()...)
	all = append(all, memberCases()...)
	return append(all, leaderChangeCases()...)
}

// readOnlyCases returns the read-only commands.
func readOnlyCases() (all []cliCase) {
	for _, role := range []string{"leader", "primary", "standby-leader", "replica", "standby", "any"} {
		for _, scope := range []string{"three", "standby", "old", "leaderless"} {
			all = append(all, cliCase{Scope: scope, Args: args("dsn", "-r", role)})
		}
	}
	return append(all,
		cliCase{Scope: "three", Args: args("dsn", "-m", "node-3")},
		cliCase{Scope: "three", Args: args("dsn", "--member", "nobody")},
		cliCase{Scope: "three", Args: args("dsn", "-m", "node-3", "-r", "any")},
		cliCase{Scope: "three", Args: args("dsn", "-r", "king"), Own: "usage"},
		cliCase{Scope: "tags", Args: args("dsn")},
		cliCase{Scope: "plain", Args: args("dsn", "-m", "b")},
		cliCase{Scope: "three", Args: args("list", "three", "empty")},
		cliCase{Scope: "three", Args: args("list", "-t")},
		cliCase{Scope: "three", Args: args("list", "-f", "xml"), Own: "usage"},
		cliCase{Scope: "three", Args: args("topology", "three", "plain")},
		cliCase{Scope: "three", Args: args("list", "--nonsense"), Own: "usage"},
		cliCase{Scope: "three", Args: args("nonsense"), Own: "usage"},
		cliCase{Scope: "three", Args: args("version", "three"),
			Answers: map[string]string{"GET /patroni": `200 {"patroni":{"version":"4.1.0"},"server_version":150018,"state":"running","role":"replica"}`}},
		cliCase{Scope: "three", Args: args("version", "three", "node-2", "node-3"),
			Answers: map[string]string{"GET /patroni": `503 {"patroni":{"version":"4.1.0"},"state":"stopped","role":"replica"}`}},
		cliCase{Scope: "three", Args: args("query", "-c", "select 1", "-f", "DIR/q.sql"),
			Files: map[string]string{"q.sql": "select 1"}},
		cliCase{Scope: "three", Args: args("query")},
		cliCase{Scope: "three", Args: args("query", "-c", "select 1", "-m", "node-1", "-r", "leader")},
		cliCase{Scope: "three", Args: args("query", "-c", "select 1", "-m", "nobody")},
		cliCase{Scope: "leaderless", Args: args("query", "-c", "select 1")},
		cliCase{Scope: "leaderless", Args: args("query", "-c", "select 1", "-r", "leader", "--format", "pretty")},
	)
}

// configCases returns the edit-config commands.
func configCases() []cliCase {
	same := func(scope string, a ...string) cliCase {
		return cliCase{Scope: scope, Args: append(args("edit-config"), a...)}
	}
	with := func(c cliCase, input string) cliCase { c.Input = input; return c }
	file := func(text string, a ...string) cliCase {
		c := same("three", a...)
		c.Files = map[string]string{"new.yml": text}
		return c
	}
	editor := func(script, input string) cliCase {
		c := same("three")
		c.Files, c.Env, c.Input = map[string]string{"edit.sh": "#!/bin/sh\n" + script + "\n"},
			[]string{"EDITOR=DIR/edit.sh"}, input
		return c
	}
	return []cliCase{
		same("three", "-s", "ttl=30", "--force"),
		same("three", "-s", "ttl=30", "-q", "--force"),
		same("three", "-s", "ttl=20", "--force"),
		same("three", "-q", "-s", "ttl=20", "--force"),
		same("three", "-s", "ttl=null", "--force"),
		same("three", "-s", "ttl= 30", "-s", " loop_wait =7", "--force"),
		same("three", "-s", "ttl", "--force"),
		same("three", "-s", "", "--force"),
		same("three", "-s", "synchronous_mode=on", "--force"),
		same("three", "-s", "maximum_lag_on_failover='1'", "--force"),
		same("three", "-s", "postgresql.parameters.work_mem=null", "-s", "postgresql.parameters.max_connections=null",
			"--force"),
		same("three", "-s", "postgresql.parameters.pg_stat_statements.max=500", "--force"),
		same("three", "-p", "pg_stat_statements.track = all", "-p", " shared_buffers=1GB", "--force"),
		same("three", "-p", "work_mem=", "--force"),
		same("three", "-s", "a.b.c=1", "-s", "a.b.d={x: [1, two, 3.5]}", "--force"),
		// pgregent rejects invalid values (ttl.deep=1) that patronictl writes; see TestUnusableSettings.
		same("three", "-s", "mark.deep=1", "--force"),
		same("three", "-s", "slots.x=null", "--force"),
		same("three", "-s", "standby_cluster={}", "--force"),
		same("three", "-s", "mark=2026-01-01x", "--force"),
		with(same("three", "-s", "ttl=30"), "y\n"),
		with(same("three", "-s", "ttl=30"), "n\n"),
		with(same("three", "-s", "ttl=30"), "what\nYES\n"),
		with(same("three", "--apply", "-", "--force"),
			"ttl: 40\npostgresql:\n  parameters: {work_mem: null, max_wal_size: 2GB}\n  pg_hba: [host all all all md5]\n"),
		with(same("three", "--apply", "-"), "ttl: 40\n"),
		with(same("three", "--replace", "-", "--force"), "ttl: 41\nloop_wait: 5\nslots:\n  x: null\n"),
		file("ttl: 42\n", "--replace", "DIR/new.yml", "--force"),
		file("ttl: 42\nloop_wait: '5'\n", "--apply", "DIR/new.yml", "--force"),
		file("ttl: 42\n", "--apply", "DIR/new.yml", "-s", "ttl=43", "-p", "work_mem=1MB", "--force"),
		same("empty", "-s", "ttl=30", "--force"),
		same("broken", "-s", "ttl=30", "--force"),
		same("words", "-s", "ttl=31", "--force"),
		same("words", "-s", "long=null", "-p", "lines=x", "--force"),
		editor(`sed -i 's/ttl: 20/ttl: 25/' "$1"`, "y\n"),
		editor(`true`, ""),
		editor(`exit 3`, ""),
		editor(`echo '# a comment' >> "$1"`, ""),
		editor(`printf 'loop_wait: 5\nttl:   21\n' > "$1"`, "y\n"),
	}
}

// memberCases returns the commands that call the members' REST APIs.
func memberCases() []cliCase {
	yes := map[string]string{
		"POST /reload": "202 reload scheduled", "POST /restart": "200 restarted successfully",
		"DELETE /restart":    "200 scheduled restart deleted",
		"POST /reinitialize": "200 reinitialize started", "DELETE /switchover": "200 scheduled switchover deleted",
		"PATCH /config": "200 {}",
		"GET /patroni":  `200 {"state":"running","role":"replica","xlog":{"received_location":1},"patroni":{"version":"4.1.4"}}`,
	}
	no := map[string]string{
		"POST /reload": "200 nothing changed", "POST /restart": "503 restart failed",
		"DELETE /restart":    "404 no restarts are scheduled",
		"POST /reinitialize": "503 restart already in progress", "DELETE /switchover": "404 no switchover is scheduled",
		"PATCH /config": "409 Conflict",
	}
	forbidden := map[string]string{"POST /reload": "401 not authenticated",
		"POST /restart": "409 Another restart is already scheduled", "DELETE /switchover": "500 oh"}
	later := map[string]string{"POST /restart": "202 Restart scheduled",
		"DELETE /restart": "200 scheduled restart deleted"}
	at := func(scope string, responses map[string]string, input string, a ...string) cliCase {
		return cliCase{Scope: scope, Args: a, Answers: responses, Input: input}
	}
	return []cliCase{
		at("three", yes, "", "reload", "three", "--force"), at("three", no, "", "reload", "three", "--force"),
		at("three", forbidden, "", "reload", "three", "node-2", "--force"),
		at("three", yes, "y\n", "reload", "three", "node-3", "node-1"),
		at("three", yes, "n\n", "reload", "three", "-r", "leader"),
		intendedDifference("the error names the unknown member", at("three", yes, "", "reload", "three", "node-9", "--force")),
		at("three", yes, "", "reload", "three", "node-2", "-r", "leader", "--force"),
		at("empty", yes, "", "reload", "empty", "--force"), at("empty", yes, "", "reload", "empty"),
		at("three", yes, "", "reload", "three", "-r", "standby", "--force"),
		at("plain", yes, "", "reload", "plain", "-r", "replica", "--force"),
		at("three", yes, "", "restart", "three", "--force"),
		at("three", no, "", "restart", "three", "node-1", "--force"),
		at("three", forbidden, "", "restart", "three", "node-1", "--force"),
		at("three", yes, "", "restart", "three", "node-1", "--pg-version", "15.19", "--timeout", "30", "--force"),
		at("three", yes, "", "restart", "three", "node-1", "--pg-version", "nine", "--force"),
		at("three", yes, "", "restart", "three", "node-1", "--pg-version", "9.5.2", "--timeout", "5min", "--force"),
		at("three", yes, "", "restart", "three", "node-1", "--scheduled", "tomorrow-ish", "--force"),
		at("three", later, "", "restart", "three", "node-1", "--scheduled", "2036-01-01T10:00+02:00", "--force"),
		at("three", later, "", "restart", "three", "node-1", "--scheduled", "2036-01-01T10:00", "--force"),
		at("three", later, "", "restart", "three", "node-1", "--scheduled", "2036-01-01 10:00:00.25Z", "--force"),
		at("pending", later, "", "restart", "pending", "--scheduled", "2036-01-01T10:00+02:00", "--force"),
		at("pending", later, "", "restart", "pending", "--scheduled", "2036-01-01T10:00+02:00", "--pending", "--force"),
		at("pending", yes, "", "restart", "pending", "--pending", "--force"),
		at("three", yes, "", "restart", "three", "--pending", "--force"),
		at("waiting", later, "", "restart", "waiting", "w1", "--scheduled", "2036-01-01T10:00+02:00", "--force"),
		at("three", yes, "now\ny\n\n", "restart", "three", "node-1"),
		at("three", yes, "\ny\n9.5.2\n", "restart", "three", "node-1"),
		at("three", later, "2036-01-01T10:00+02:00\ny\n\n", "restart", "three", "node-1"),
		at("three", later, "2036-01-01T10:00+02:00\nn\n", "restart", "three", "node-1"),
		at("three", later, "2036-01-01T10:00+02:00\ny\n15.1\n", "restart", "three", "--pending"),
		at("three", yes, "now\nn\n", "restart", "three"),
		at("three", yes, "now\ny\n15.1\n", "restart", "three", "-r", "leader"),
		at("three", yes, "", "reinit", "three", "node-2", "--force"),
		at("three", yes, "y\n", "reinit", "three", "node-2", "--from-leader"),
		intendedDifference("Patroni skips every second member once",
			at("three", yes, "", "reinit", "three", "node-2", "node-3", "--force", "--wait")),
		at("three", yes, "", "reinit", "three", "node-1", "--force"),
		at("three", no, "", "reinit", "three", "node-2", "--force"),
		at("three", no, "y\ny\ny\nn\n", "reinit", "three", "node-2"),
		at("three", no, "y\nn\n", "reinit", "three", "node-2"),
		at("three", yes, "n\n", "reinit", "three", "node-2"), at("three", yes, "", "reinit", "three", "--force"),
		at("three", yes, "node-9\n", "reinit", "leaderless"),
		at("leaderless", yes, "x\ny\n", "reinit", "leaderless"),
		at("pending", yes, "", "flush", "pending", "restart", "--force"),
		at("pending", no, "", "flush", "pending", "w2", "restart", "--force"),
		at("pending", yes, "y\n", "flush", "pending", "w2", "restart"),
		at("pending", yes, "n\n", "flush", "pending", "restart", "-r", "replica"),
		at("three", yes, "", "flush", "three", "switchover", "--force"),
		at("waiting", yes, "", "flush", "waiting", "switchover"),
		at("waiting", no, "", "flush", "waiting", "switchover"),
		at("waiting", forbidden, "", "flush", "waiting", "switchover"),
		{Scope: "three", Args: args("flush", "three", "nonsense"), Own: "usage"},
		at("three", yes, "", "pause"), at("three", no, "", "pause", "three"), at("waiting", yes, "", "pause"),
		at("waiting", yes, "", "resume"), at("three", yes, "", "resume"),
		at("waiting", yes, "", "pause", "--wait"), at("empty", yes, "", "pause"),
		{Scope: "three", Args: args("reload"), Own: "usage"}, {Scope: "three", Args: args("restart"), Own: "usage"},
		{Scope: "three", Args: args("reinit"), Own: "usage"}, {Scope: "three", Args: args("remove"), Own: "usage"},
	}
}

// leaderChangeCases returns the commands that change the leader or remove a cluster.
func leaderChangeCases() []cliCase {
	yes := map[string]string{"POST /switchover": `200 Successfully switched over to "node-2"`,
		"POST /failover": `200 Successfully failed over to "node-2"`}
	no := map[string]string{"POST /switchover": "412 candidate does not exists",
		"POST /failover": "503 Failover failed"}
	unknown := map[string]string{"POST /switchover": "503 Switchover status unknown after 20 seconds; operation may still be in progress"}
	older := map[string]string{"POST /switchover": "501 Server does not support this operation",
		"POST /failover": "200 Failed over"}
	later := map[string]string{"POST /switchover": "202 Switchover scheduled"}
	at := func(scope string, responses map[string]string, input string, a ...string) cliCase {
		return cliCase{Scope: scope, Args: a, Answers: responses, Input: input}
	}
	return []cliCase{
		at("three", yes, "", "switchover", "--force"),
		at("three", yes, "", "switchover", "three", "--leader", "node-1", "--candidate", "node-2", "--force"),
		at("three", yes, "", "switchover", "--primary", "node-1", "--force"),
		at("three", yes, "", "switchover", "--leader", "node-2", "--force"),
		at("three", yes, "", "switchover", "--candidate", "node-1", "--force"),
		at("three", yes, "", "switchover", "--candidate", "node-9", "--force"),
		at("tags", yes, "", "switchover", "--candidate", "t2", "--force"),
		at("tags", yes, "t1\nt4\nnow\nn\n", "switchover"),
		at("three", no, "", "switchover", "--force"),
		intendedDifference("an unknown outcome is not reported as a failure", at("three", unknown, "", "switchover", "--force")),
		at("three", older, "", "switchover", "--force"),
		at("three", later, "", "switchover", "--scheduled", "2036-01-01T10:00+02:00", "--force"),
		at("three", later, "", "switchover", "--scheduled", "2036-01-01T10:00", "--candidate", "node-3", "--force"),
		at("three", later, "", "switchover", "--scheduled", "soon", "--force"),
		at("three", yes, "", "switchover", "--scheduled", "now", "--force"),
		at("waiting", later, "", "switchover", "--scheduled", "2036-01-01T10:00+02:00", "--force"),
		at("waiting", yes, "", "switchover", "--force"),
		intendedDifference("a missing candidate is null, not an empty name", at("three", yes, "\n\n\ny\n", "switchover")),
		at("three", yes, "node-1\nnode-2\nnow\nn\n", "switchover"),
		at("three", later, "node-1\nnode-2\n2036-01-01T10:00+02:00\ny\n", "switchover"),
		at("three", later, "node-1\nnode-2\n2036-01-01T10:00+02:00\nn\n", "switchover"),
		at("three", yes, "node-3\n", "switchover"), at("standby", yes, "\n\nnow\nn\n", "switchover"),
		at("leaderless", yes, "", "switchover", "--force"), at("empty", yes, "", "switchover", "--force"),
		at("initializing", yes, "", "failover", "--candidate", "x", "--force"),
		at("three", yes, "", "failover", "--force"),
		at("three", yes, "", "failover", "--candidate", "node-2", "--force"),
		at("three", no, "", "failover", "--candidate", "node-2", "--force"),
		at("three", yes, "", "failover", "--candidate", "node-1", "--force"),
		at("three", yes, "node-2\ny\n", "failover"), at("three", yes, "\n", "failover"),
		at("three", yes, "node-2\nn\n", "failover", "three"),
		at("leaderless", yes, "", "failover", "--candidate", "x", "--force"),
		at("leaderless", yes, "y\n", "failover", "--candidate", "x"),
		at("sync", yes, "y\ny\n", "failover", "--candidate", "n3"),
		at("sync", yes, "n\n", "failover", "--candidate", "n3"),
		at("sync", yes, "y\n", "failover", "--candidate", "n2"),
		intendedDifference("the leader has no API URL: pgregent uses the candidate's, and Patroni writes the key",
			at("ghost", yes, "", "switchover", "--candidate", "x", "--force")),
		at("three", nil, "three\nYes I am aware\nnode-1\n", "remove", "three"),
		at("three", nil, "two\n", "remove", "three"), at("three", nil, "three\nyes\n", "remove", "three"),
		at("three", nil, "three\nYes I am aware\nnode-2\n", "remove", "three"),
		at("leaderless", nil, "leaderless\nYes I am aware\n", "remove", "leaderless"),
		at("three", nil, "no\n", "remove", "three", "-f", "json"),
		at("empty", nil, "empty\nYes I am aware\n", "remove", "empty"),
	}
}
