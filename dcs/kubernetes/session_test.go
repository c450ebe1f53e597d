package kubernetes

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// A Patroni leader's renewals are not heartbeats of the previous leader, whose log entry it leaves in place.
func TestPatroniRenewalIsNotAHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{clock: dcs.ProcessClock(), observedValues: map[string]stalenessTracker{}}
		began := time.Now()
		for expired := map[string]string{}; len(expired) == 0; <-time.After(10 * time.Second) {
			if time.Since(began) > 11*time.Minute {
				t.Fatal("the session of a dead member did not expire")
			}
			c := &clusterView{objects: map[string]object{}}
			c.txnLog.Keys = map[string]txnLogEntry{annotationLeader: {Session: "dead", Sum: 42}}
			var leaderObject, all object
			leaderObject.Metadata.Annotations = map[string]string{annotationLeader: "patroni-1", annotationRenewTime: time.Now().String()}
			all.Metadata.Annotations = map[string]string{"dead": "600000 1"}
			c.objects[leaderObjectSuffix], c.objects[sessionsSuffix] = leaderObject, all
			expired, _ = s.expiredSessions(c)
		}
	})
}
