package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(main)
	os.Exit(postgrestest.Main(m))
}

// TestKilled checks that the guard runs the program to release the lease after the primary's program is killed.
func TestKilled(t *testing.T) {
	endpoint := etcdserver.Start(t, 1).URLs()[0]
	data := filepath.Join(t.TempDir(), "pg1")
	args := []string{"pg1", data, program.FreeAddress(t), program.FreeAddress(t), endpoint}
	first := program.Start(t, args...)
	first.AwaitOutput("pg1 is primary now (epoch 1)")
	second := program.StartMember(t, "pg2", endpoint)
	program.WaitUntil(t, "pg2 streams", second.IsStreaming)
	program.AwaitFailsafeMember(t, endpoint, "pg2")

	first.Kill()
	program.WaitUntil(t, "the lease is released", func() bool {
		log, _ := os.ReadFile(filepath.Join(data+".pgregent", "guard.log"))
		return bytes.Contains(log, []byte("released the lease of epoch 1"))
	})
	second.AwaitOutput("pg2 is primary now (epoch 2)")
	program.Start(t, args...).AwaitOutput("pg1 is replica now")
}

// TestEmbed checks that the replica takes over when the primary is stopped.
func TestEmbed(t *testing.T) {
	endpoint := etcdserver.Start(t, 1).URLs()[0]
	first := program.StartMember(t, "pg1", endpoint)
	first.AwaitOutput("pg1 is primary now (epoch 1)")
	second := program.StartMember(t, "pg2", endpoint)
	second.AwaitOutput("pg2 is replica now")
	program.WaitUntil(t, "pg2 streams", second.IsStreaming)
	program.AwaitFailsafeMember(t, endpoint, "pg2")
	first.Stop()
	second.AwaitOutput("pg2 is primary now (epoch 2)")
}
