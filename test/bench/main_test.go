package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// asProgram is the environment variable that makes the test binary run main.
const asProgram = "PGREGENT_TEST_BENCH"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(rig.WithPrograms(func() int { return postgrestest.Main(m) }))
}

// runBench runs the benchmark once and returns its report and output.
func runBench(t *testing.T, args ...string) (jsonReport, []byte) {
	t.Helper()
	if _, err := etcdserver.Binary(); err != nil {
		pgtest.SkipOrFail(t, err.Error())
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	out := filepath.Join(t.TempDir(), "out.json")
	cmd := exec.Command(self, append(args, "-n", "1", "-bin", os.Getenv(rig.ProgramsEnv), "-pg",
		postgrestest.BinDir(t, "15"), "-json", out)...)
	cmd.Env = append(os.Environ(), asProgram+"=1")
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	b, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	d := jsonReport{results: &results{}}
	if err := json.Unmarshal(b, &d); err != nil {
		t.Fatal(err)
	}
	return d, output
}

// TestProductionShape runs one scenario at the smallest size for two contenders. It does not check the timings.
func TestProductionShape(t *testing.T) {
	d, output := runBench(t, "-scale", "1", "-run", "^switchover-dirty/")
	for _, who := range []string{thisBuild, plain} {
		value := func(name string) float64 {
			f := comparison(d.Contenders).find(who, "switchover-dirty", name)
			if f == nil || len(f.Values) != 1 {
				t.Fatalf("%s: %s was not measured:\n%s", who, name, output)
			}
			return f.Values[0]
		}
		// pgbench_accounts has 13.7 MB.
		if value(writeOutage) <= 0 || value(commitsLost) != 0 || value("WAL since the checkpoint") < 13 {
			t.Errorf("%s: unexpected figures:\n%s", who, output)
		}
	}
	if !slices.ContainsFunc(d.Targets, func(v verdict) bool { return v.RelativeTo == "switchover-dirty/plain" }) {
		t.Errorf("the contenders were not compared:\n%s", output)
	}
}

// TestOneSwitchover runs one measurement with an empty database and checks that the report is complete. It does not
// check the timings.
func TestOneSwitchover(t *testing.T) {
	d, output := runBench(t, "-empty", "-run", "^switchover$")
	for _, name := range []string{"write outage", "pg_ctl stop, promote", "by signals", "stop", "acquire the lease",
		"promote", "first write"} {
		if f := d.find("switchover", name); f == nil || len(f.Values) != 1 || f.Values[0] < 0 {
			t.Errorf("%s was not measured:\n%s", name, output)
		}
	}
	if f := d.find("switchover", "acknowledged writes lost"); f == nil || len(f.Values) != 1 || f.Values[0] != 0 {
		t.Errorf("writes were lost:\n%s", output)
	}
}
