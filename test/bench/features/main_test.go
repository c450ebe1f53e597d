package features

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

var (
	databases = flag.Int("databases", 500, "the number of databases in the large cluster")
	tables    = flag.Int("tables", 100000, "the number of tables in the large cluster")
	slots     = flag.Int("slots", 100, "the number of permanent replication slots in the large cluster")
	sessions  = flag.Int("sessions", 5000, "the number of client sessions in the large cluster")
	megabytes = flag.Int("megabytes", 1000, "the size of the rows in the large cluster")
	copied    = flag.Int("copied", 5, "the `percentage` of the databases, tables and megabytes in the groups that copy the data")
	upgradeTo = flag.String("upgrade-to", "17", "the major `version` to which PostgreSQL 15 is upgraded")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		os.Exit(m.Run())
	}
	// Build the programs like a release.
	_ = os.Setenv("CGO_ENABLED", "0")
	_ = os.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -tags=grpcnotrace")
	if newest := os.Getenv("PGREGENT_PGBACKREST"); newest != "" { // The system's may not support the version after the upgrade.
		_ = os.Setenv("PATH", filepath.Dir(newest)+":"+os.Getenv("PATH"))
	}
	os.Exit(rig.WithEmbeddedEtcd(".", func() int { return postgrestest.Main(m) }))
}

// size is the content of a cluster.
type size struct{ databases, tables, megabytes, slots, sessions int }

func (s size) tenth() size {
	return size{s.databases / 10, s.tables / 10, s.megabytes / 10, s.slots / 10, s.sessions / 10}
}

func (s size) String() string {
	if s.sessions > 0 {
		return fmt.Sprintf("%d sessions", s.sessions)
	}
	return fmt.Sprintf("%d databases, %d tables, %d MB of rows, %d slots", s.databases, s.tables, s.megabytes, s.slots)
}

// group is a list of features that share their clusters. They run in order, but each can also run alone.
type group struct {
	name     string
	large    size
	features []feature
}

// BenchmarkFeatures prints the table. The names of its parts are Features/GROUP/SIZE/FEATURE, where SIZE is small or large.
//
// All servers run on loopback, and their data is in memory unless TMPDIR is set. pgregent uses TLS everywhere. Patroni, its etcd
// and the bare servers use none, which saves them time.
func BenchmarkFeatures(b *testing.B) {
	share := func(n int) int { return n * *copied / 100 }
	reduced := size{databases: share(*databases), tables: share(*tables), megabytes: share(*megabytes), slots: *slots}
	groups := []group{
		{"inspect", size{databases: *databases, tables: *tables, slots: *slots}, inspectFeatures},
		{"patroni", reduced, patroniFeatures},
		{"data", reduced, dataFeatures},
		{"proxy", size{sessions: *sessions}, proxyFeatures},
	}
	results := table{}
	defer results.print(groups)
	for _, g := range groups {
		b.Run(g.name, func(b *testing.B) {
			for column, s := range []size{small: g.large.tenth(), large: g.large} {
				b.Run(columnNames[column], func(b *testing.B) {
					f := &fixture{T: &recorder{TB: b}, size: s}
					for i := range g.features {
						feature := &g.features[i]
						b.Run(feature.id(), func(b *testing.B) {
							if b.N > 1 {
								b.Fatal("a feature changes its cluster, so it runs only once; pass -benchtime 1x")
							}
							b.ReportMetric(0, "ns/op")
							result := f.measure(feature)
							results.add(feature, column, result)
							for _, w := range slices.Concat(interfaces, references) {
								if feature.steps[w] != nil {
									b.Logf("%s: %s", w, result.cell(w))
								}
							}
							if result.failure != "" {
								b.Error(result.failure)
							}
						})
					}
				})
			}
		})
	}
}
