package agent

import (
	"context"
	"errors"
	"strings"

	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
)

// Subjects of the problems that keep a member from having a usable data directory.
const (
	subjectIncomplete = "incomplete data directory"
	subjectDataTask   = "data task"
)

// incomplete returns why an incomplete data directory keeps this node from being the leader, or "".
func (s *server) incomplete() string {
	if s.Incomplete == "" {
		return ""
	}
	return "its data directory is incomplete: " + s.Incomplete
}

// reportDataProblems publishes an incomplete data directory, and clears a failed data task once PostgreSQL responds.
func (t *tasks) reportDataProblems() {
	switch missing := t.server.Incomplete; {
	case missing != "":
		t.problems.set(subjectIncomplete, "the data directory is incomplete ("+missing+"): this member is not started, "+
			"promoted or copied from; mount the missing file system, or run `pgregent reinit` if its files are lost")
	case t.problems.has(subjectIncomplete) && t.server.Data != postgres.DataUnknown:
		t.problems.set(subjectIncomplete, "")
		t.Last.tries = nil // Failures caused by the missing files must not lead to a reinitialization.
	}
	if t.Current == nil && t.server.Responding && t.guard.Postmaster.Running {
		t.problems.set(subjectDataTask, "")
	}
}

// reportDataTask publishes the error of a task that creates or repairs the data directory. The problem stays during
// retries, so that a member that fails repeatedly does not appear merely stopped.
func (t *tasks) reportDataTask(ended *task) {
	from := ""
	if ended.member != "" {
		from = " from " + ended.member
	}
	var what string
	switch ended.kind {
	case policy.TaskClone:
		what = "cloning" + from
	case policy.TaskRewind:
		what = "rewinding" + from
	case policy.TaskInitdb:
		what = "creating the cluster"
	default:
		return
	}
	switch {
	case ended.failed == nil:
		t.problems.set(subjectDataTask, "")
	case !errors.Is(ended.failed, context.Canceled):
		t.problems.set(subjectDataTask, what+" failed and is retried automatically; correct the cause: "+
			oneLine(ended.failed.Error()))
	}
}

// reportAbandonedBootstrap publishes why this node no longer tries to create the cluster, until the cluster exists.
func (n *Node) reportAbandonedBootstrap() {
	text := ""
	if n.bootstrap.Failed != "" && !n.store.Initialize.Valid() {
		text = oneLine(n.bootstrap.Failed) + "; correct the cause and restart the agent"
	}
	n.problems.set("abandoned bootstrap", text)
}

func oneLine(text string) string { return strings.ReplaceAll(text, "\n", "; ") }

// reportRefusedRejoin publishes that PostgreSQL stays stopped because the leader refuses the replication connection
// that is needed to compare timelines.
func (n *Node) reportRefusedRejoin() {
	leader, text := n.store.Leader.Name, ""
	waiting := !n.guard.Postmaster.Running && leader != n.cfg.Name
	if refusal := serverRefusal(n.peers.probeError(leader)); waiting && refusal != "" {
		text = "this member cannot join, because the leader refuses its replication connection (" + refusal +
			"): check max_wal_senders and pg_hba on the leader, and postgresql.authentication.replication"
	}
	// A running replica that already points at the leader reports the error of its WAL receiver instead.
	redirecting := leader != n.cfg.Name && n.server.upstream() != leader
	if cause := certificateError(n.peers.probeError(leader)); cause != "" && (waiting || redirecting) {
		text = "this member cannot join, because it cannot verify the leader's certificate (" + cause +
			"): check the certificate, and sslmode and sslrootcert in postgresql.authentication.replication"
	}
	n.problems.set("refused rejoin", text)
}

// certificateError returns the reason if err says that the server's certificate was rejected, or "".
func certificateError(err error) string {
	if err == nil {
		return ""
	}
	_, cause, _ := strings.Cut(err.Error(), "x509: ")
	cause, _, _ = strings.Cut(cause, "\n")
	cause, _, _ = strings.Cut(cause, ": current time") // The text of a problem must not change.
	return cause
}

// serverRefusal returns PostgreSQL's error if err says that it is out of connections or rejects the login, or "".
func serverRefusal(err error) string {
	var refusal interface {
		error
		SQLState() string
	}
	if !errors.As(err, &refusal) {
		return ""
	}
	switch refusal.SQLState() {
	case "53300", "28000", "28P01": // too_many_connections, invalid_authorization_specification, invalid_password
		return oneLine(refusal.Error())
	}
	return ""
}
