package operate

import "regexp"

// difference is an intentional difference from Patroni in a REST API response.
type difference struct {
	requests string // regular expression for "situation node METHOD path body"
	field    string // "status", "Content-Type", "body", "metric NAME", "answer", or a JSON path
	patroni  string // regular expression for Patroni's value
	pgregent string
	why      string
}

// differences lists the intentional differences. An unused entry fails the test.
func differences() []difference {
	return []difference{
		{`.*`, "/pgregent", `\(absent\)`, `\{.*`,
			"pgregent's status is an additional object next to Patroni's fields"},
		{`.* GET /config.*`, "/postgresql/parameters/archive_command", `"/bin/true"`, `"<redacted>"`,
			"commands often contain credentials, so only an authenticated administrator sees them"},
		{`.*/metrics`, "metric patroni_version", `gauge\{.*\} 0401\d\d;`, `gauge\{.*\} 040100;`,
			"the Patroni protocol version that pgregent implements; pgregent's version has its own metric"},
		{`.*`, "Content-Type", `text/html(;charset=utf-8)?`, `text/plain; charset=utf-8`,
			"a response may echo the request, so browsers must not render it as HTML"},
		{`.*`, "Content-Type", `text/html;charset=utf-8`, `text/html`,
			"the content type of Patroni's other text responses; only status 501 is affected"},
		{`.*`, "body", `<!DOCTYPE HTML>.*Error code: (501|411)<.*`, `Error code: (501|411)\n.*`,
			"only the lines of Python's error page that tools match on"},
		{`bodies .*`, "body", `<!DOCTYPE HTML>.*Error code: (400|502)<.*`, `request body .*`,
			"explains what is wrong with the body"},
		{`\S.* (HEAD|OPTIONS) /(patroni|cluster|history|config|failsafe|metrics|liveness|readiness|foo).*`, "status",
			`503`, `200|502`,
			"paths other than health checks treat HEAD and OPTIONS like GET; Patroni's 503 carries no information"},
		{`.*\?replication_state=.*`, "status", `200`, `503`,
			"the parameter is newer than the Patroni version under test, which ignores it"},
		{`access .* POST /mpp .*`, "status", `200`, `401`, "Patroni does not require authentication for this path"},
		{`access .* POST /mpp .*`, "body", `OK`, `no auth header received|not authenticated`, "as above"},
		{`methods .* DELETE /reinitialize`, "status", `501`, `404`, "pgregent can cancel a reinitialization"},
		{`methods .* DELETE /reinitialize`, "body", `<!DOCTYPE.*`, `no reinitialization is in progress`, "as above"},
		{`restart .*"(role|schedule)":1.*`, "body", `PostgreSQL role should be.*|Unable to parse.*`,
			`(role|schedule): must be a string`,
			"names the field that has the wrong type"},
		{`restart .*"schedule":1.*`, "status", `422`, `400`, "as above; the type is checked before the value"},
		{`\S.* GET /failsafe`, "body", `<!DOCTYPE HTML>.*Error code: 502<.*`, `failsafe mode is off`,
			"names the missing field"},
		{`bodies pg2 POST /failsafe.*`, "status", `502`, `400|411`,
			"the body is validated before failsafe_mode is checked"},
		{`bodies pg2 POST /failsafe`, "body", `<!DOCTYPE HTML>.*Error code: 502<.*`, `Error code: 411\n.*`, "as above"},
		{`failsafe pg2 POST /failsafe .*`, "answer", `unexpected EOF`, `<nil>`,
			"names the missing field, where Patroni closes the connection"},
		{`.* POST /(failover|switchover) .*`, "body", `(Failover|Switchover) failed`,
			`(Failover|Switchover) failed: .+`, "gives the cause of the failure"},
		{`restart .*"restart_pending":false.*`, "status", `503`, `200`,
			"Patroni treats false as true; no client sends it"},
		{`restart .*"restart_pending":false.*`, "body", `restart conditions are not satisfied`,
			`restarted successfully`, "as above"},
		{`restart .*"timeout":null.*`, "status", `400`, `200`, "null means that the request has no timeout"},
		{`restart .*"timeout":null.*`, "body", `Timeout should be a positive number of seconds`,
			`restarted successfully`, "as above"},
		{`server stopped .*/metrics`, "metric patroni_replica", `.* 1;`, `.* 0;`,
			"a stopped server must not count as a replica; /patroni shows its role"},
	}
}

// intended returns the index of the matching entry in differences, or -1.
func intended(key, field, fromPatroni, fromPgregent string) int {
	for i, d := range differences() {
		if fullMatch(d.requests, key) && d.field == field && fullMatch(d.patroni, fromPatroni) && fullMatch(d.pgregent, fromPgregent) {
			return i
		}
	}
	return -1
}

// fullMatch reports whether the whole text matches.
func fullMatch(expression, text string) bool {
	return regexp.MustCompile(`(?s)^(?:` + expression + `)$`).MatchString(text)
}
