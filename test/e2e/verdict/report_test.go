package verdict

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// report is the output of check --format json.
type report struct {
	Verdict, Leader string
	Findings        []finding
}

type finding struct{ Code, Severity, Member, Cause, Remedy string }

func (r report) ok() bool { return r.Verdict == "ok" }

func (r report) String() string {
	text := fmt.Sprintf("%s, leader %s", r.Verdict, r.Leader)
	for _, f := range r.Findings {
		text += fmt.Sprintf("\n%s %s (%s)\n  Cause:  %s\n  Remedy: %s", f.Severity, f.Code, f.Member, f.Cause, f.Remedy)
	}
	return text
}

// check runs pgregent check, logs the report if it has changed, and updates b.leader.
func (b *testbed) check() (r report) {
	args := []string{"check", "--format", "json"}
	if b.condition.deep {
		args = append(args, "--deep")
	}
	if b.condition.accepted != "" {
		args = append(args, "--ignore", b.condition.accepted)
	}
	out, err := b.console().Command(args...)
	require.NoError(b.t, json.Unmarshal([]byte(out), &r), "%s%v", out, err)
	require.Equal(b.t, r.ok(), err == nil, "the exit status contradicts the verdict: %s%v", out, err)
	if text := r.String(); text != b.lastReport {
		b.t.Logf("check: %s", text)
		b.lastReport = text
	}
	if m := b.member(r.Leader); m != nil {
		b.leader = m
	}
	return r
}

// console returns the member on whose machine the operator works.
func (b *testbed) console() *initrig.Member {
	if b.leader.Running() {
		return b.leader
	}
	return b.Members[max(0, slices.IndexFunc(b.Members, (*initrig.Member).Running))]
}

func (b *testbed) awaitOK() error {
	return retry(recoveryTimeout, time.Second, func() error {
		if r := b.check(); !r.ok() {
			return errors.New(r.String())
		}
		return nil
	})
}
