package main

import (
	"os"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/examples/internal/member"
	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/internal/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(func() {
		if strings.HasPrefix(os.Args[1], "http") {
			main()
			return
		}
		member.Run(func(*ha.Config) {}) // a member for whatif to query
	})
	os.Exit(postgrestest.Main(m))
}

// TestWhatIf checks the forecasts for a two-member cluster.
func TestWhatIf(t *testing.T) {
	endpoint := etcdserver.Start(t, 1).URLs()[0]
	first := program.StartMember(t, "pg1", endpoint)
	program.WaitUntil(t, "pg1 is the primary", first.IsPrimary)
	program.WaitUntil(t, "pg2 streams", program.StartMember(t, "pg2", endpoint).IsStreaming)
	program.AwaitFailsafeMember(t, endpoint, "pg2")
	for lost, want := range map[string]string{
		"pg2": "pg1 would be the leader within 0s; commits may be lost: false\n",
		"pg1": "pg2 would be the leader within 8.5s; commits may be lost: true\n",
	} {
		asked := program.Start(t, endpoint, "/service/orders", lost)
		if asked.Wait(); asked.Output() != want {
			t.Errorf("without %s: %q, want %q", lost, asked.Output(), want)
		}
	}
}
