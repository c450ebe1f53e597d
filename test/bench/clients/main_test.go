package clients

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

var (
	repetitions = flag.Int("repetitions", 10, "the number of faults, or of pgbench runs for each workload and route (fewer by default in Kept*)")
	baselineDir = flag.String("baseline", "", "the `directory` with the programs of an earlier build to compare with")
	soakFor     = flag.Duration("soak", 30*time.Minute, "the duration of Soak")
	connections = flag.Int("connections", 5000, "the number of connections in IdleConnections")
	runFor      = flag.Int("seconds", 3, "the duration of each pgbench run in Throughput, Transactions and KeptSelect")
	idleCount   = flag.Int("sessions", 2000, "the number of idle sessions in KeptSwitchover, KeptMemory and KeptFailover")
)

// repetitionsOr returns the value of -repetitions if that was given, and n otherwise.
func repetitionsOr(n int) int {
	flag.Visit(func(f *flag.Flag) {
		if f.Name == "repetitions" {
			n = *repetitions
		}
	})
	return n
}

func TestMain(m *testing.M) {
	if os.Getenv(pgxpoolEnv) != "" {
		fmt.Fprintln(os.Stderr, runPgxpoolClient())
		os.Exit(1)
	}
	flag.Parse()
	switch {
	case flag.Lookup("test.bench").Value.String() == "":
		os.Exit(m.Run())
	case pgtest.IsPrivilegedRun():
		code := rig.WithPrograms(func() int { return postgrestest.Main(m) })
		if missedTarget {
			code = 1
		}
		os.Exit(code)
	case os.Geteuid() != 0:
		fmt.Fprintln(os.Stderr, "these benchmarks create network namespaces; run them as root")
		os.Exit(2)
	}
	// Build the programs like a release. With cgo, they cannot set their timer slack. Without the tag, they use more memory.
	_ = os.Setenv("CGO_ENABLED", "0")
	_ = os.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -tags=grpcnotrace")
	os.Exit(rig.WithEmbeddedEtcd(".", func() int { return rig.MainWithMachines(m) }))
}
