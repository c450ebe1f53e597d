//go:build linux

package pgbackrest

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// serve runs the server of a tool, and returns its description.
func (r *rig) serve(tool *Tool) (standby string, stop func()) {
	r.Helper()
	ctx, cancel := context.WithCancel(r.ctx)
	ready, stopped := make(chan string, 1), make(chan struct{})
	var err error
	go func() {
		defer close(stopped)
		err = tool.ServeStandby(ctx, func(standby string) { ready <- standby })
	}()
	stop = func() { cancel(); <-stopped }
	r.Cleanup(stop)
	select {
	case standby = <-ready:
	case <-stopped:
		r.Fatal(err)
	}
	return standby, stop
}

func TestBackupFromStandby(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		ca := certs.New(t)
		ca.IssueClientCert("member")
		ca.IssueClientCert("witness")
		as := func(name string) *StandbyConfig {
			return &StandbyConfig{CAFile: ca.File("ca.crt"), CertFile: ca.File(name + ".crt"), KeyFile: ca.File(name + ".key"),
				CommonName: "member", Host: "127.0.0.1", ListenHost: "127.0.0.1", Port: postgrestest.FreePort(t)}
		}
		r := newRig(t, program, nil)
		r.startCluster()
		r.primary.sql("CREATE TABLE t AS SELECT 1 AS n")
		dataDir, port := filepath.Join(r.base, "standby"), postgrestest.FreePort(t)
		r.run(filepath.Join(postgrestest.BinDir(t, "15"), "pg_basebackup"), "-D", dataDir, "-R", "-N", "-c", "fast", "-d",
			"host=127.0.0.1 user=admin port="+strconv.Itoa(r.port)+" password="+strings.ReplaceAll(testPassword, `\`, `\\`))
		r.start(dataDir, port)
		// pgBackRest copies this kind of file from the standby.
		const marker = "base/1/99999"
		r.must(os.WriteFile(filepath.Join(r.dataDir, marker), []byte("primary"), 0o600))
		r.must(os.WriteFile(filepath.Join(dataDir, marker), []byte("standby"), 0o600))
		standbyTool := func(name string) *Tool {
			return New(Config{Dir: filepath.Join(r.base, name), DataDir: dataDir, Program: program, Standby: as(name),
				ConnParams: func() map[string]string { return connParams(port) }})
		}
		backUp := func(leader, standby string) (backup.Backup, error) {
			r.tool.cfg.Standby = as(leader)
			return r.repo.Backup(r.ctx, backup.Options{Standby: standby})
		}

		impostor, _ := r.serve(standbyTool("witness"))
		if _, err := backUp("member", impostor); err == nil || !strings.Contains(err.Error(), "common name") {
			t.Errorf("a backup from a server that is no member: got the error %v", err)
		}
		standby, stop := r.serve(standbyTool("member"))
		if _, err := backUp("witness", standby); err == nil {
			t.Error("the server accepted a client that is no member")
		}
		b, err := backUp("member", standby)
		r.must(err)
		stop()
		if left, _ := filepath.Glob(filepath.Join(r.base, "member", "open", "*")); len(left) > 0 {
			t.Errorf("the server left %v", left)
		}

		r.archive("INSERT INTO t VALUES (2)")
		if got := r.recover(b.Label).sql("SELECT count(*), pg_read_file('" + marker + "') FROM t"); got != "2|standby" {
			t.Errorf("the restored server has %s", got)
		}
	})
}
