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
		s := &Store{clock: dcs.ProcessClock(), seen: map[string]observation{}}
		began := time.Now()
		for expired := map[string]string{}; len(expired) == 0; <-time.After(10 * time.Second) {
			if time.Since(began) > 11*time.Minute {
				t.Fatal("the session of a dead member did not expire")
			}
			c := &view{objects: map[string]object{}}
			c.txnLog.Keys = map[string]entry{leader: {Session: "dead", Sum: 42}}
			var leaderObject, all object
			leaderObject.Metadata.Annotations = map[string]string{leader: "patroni-1", renewed: time.Now().String()}
			all.Metadata.Annotations = map[string]string{"dead": "600000 1"}
			c.objects[root], c.objects[sessions] = leaderObject, all
			expired, _ = s.due(c)
		}
	})
}
