package check

import (
	"context"
	"slices"
	"sync"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/problem"
)

// noteLateOperations polls the members again, to find planned operations that began after their status was read. The facts
// collected since then can show their symptoms, even if they have already ended.
func noteLateOperations(ctx context.Context, client *rest.Client, members []Member) {
	var wg sync.WaitGroup
	for _, m := range members {
		if m.Status.Pgregent == nil {
			continue
		}
		wg.Go(func() {
			now, err := client.Status(ctx, m.APIURL)
			if err != nil || now.Pgregent == nil {
				return
			}
			if op := now.Pgregent.Planned; op.Kind != "" && !op.Began.Equal(m.Status.Pgregent.Planned.Began) {
				op.Settling = false
				m.Status.Pgregent.Planned = op
			}
		})
	}
	wg.Wait()
}

// isInterrupted reports whether a planned operation has taken the member, or the leader, out of service.
func (e *evaluation) isInterrupted(member string) bool {
	return slices.ContainsFunc(e.Members, func(m Member) bool { return m.interrupts(member) })
}

func (m Member) interrupts(member string) bool {
	op := m.agentStatus().Planned
	inProgress := op.Kind != "" && !op.Settling
	return inProgress && (op.OfLeader || m.Name == member)
}

// excusePlannedOperations replaces the symptoms of planned operations with a note. A member stops reporting an operation
// that is overdue, and its symptoms then count.
func (e *evaluation) excusePlannedOperations() {
	for _, m := range e.Members {
		op := m.agentStatus().Planned
		if op.Kind == "" {
			continue
		}
		before := len(e.findings)
		e.findings = slices.DeleteFunc(e.findings, m.isSymptom)
		if !op.Settling || len(e.findings) < before {
			e.addFinding(OK, codePlannedOperation, m.Name,
				"a planned "+op.Kind+" is in progress and within its time, so what it interrupts was not checked",
				"run `pgregent check` again when it has finished")
		}
	}
}

// isSymptom reports whether the member's planned operation is expected to cause the finding.
func (m Member) isSymptom(f Finding) bool {
	switch f.Code {
	case problem.NoLeader, codeLeaderNotWritable, codeUpgradeCutover, codePostgresVersionDiffers:
		return m.interrupts(f.Member)
	case codeDiagnosticsUnavailable: // Only the warning is about PostgreSQL.
		return f.Severity == Warning && m.interrupts(f.Member)
	case codePostgresUnavailable:
		return f.Member == m.Name && m.interrupts(m.Name)
	case problem.NotStreaming, codeReplicaLagging, problem.CommitsBlocked, codeRouteBroken:
		return f.Member == m.Name || m.agentStatus().Planned.OfLeader
	case codeFailoverImpossible, codeFailoverBlocksWrites, codeTooFewSyncStandbys, problem.NoSyncStandby,
		codeSiteLossLosesCommits, codeSiteLossStopsWrites:
		return true
	}
	return false
}
