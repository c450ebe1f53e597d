package rest_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/postgres"
)

// This example serves a node's API with authentication. Reads are public; a change without credentials is rejected.
func Example() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node, err := ha.New(ha.Config{
		Name:     "pg1",
		Scope:    "orders",
		Store:    memory.NewServer(dcs.ProcessClock()).Open("/service/orders"),
		Postgres: simulatedServer(dir),
		APIURL:   "http://10.0.0.1:8008/patroni",
		Peers:    rest.ClientOptions{Username: "admin", Password: "secret"},
	})
	if err != nil {
		log.Fatal(err)
	}
	handler := node.Handler(rest.Options{Username: "admin", Password: "secret"})
	server := rest.NewServer(handler, nil) // A real program calls server.Serve and node.Run.

	response := httptest.NewRecorder()
	server.Handler.ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/restart", nil))
	fmt.Println(response.Code, http.StatusText(response.Code))
	// Output: 401 Unauthorized
}

// simulatedServer stands in for local.Open.
func simulatedServer(dir string) postgres.Controller {
	server := fakepg.NewFake()
	server.SetPaths(postgres.Paths{DataDir: dir + "-data", StateDir: dir, ConnURL: "postgres://10.0.0.1:5432/postgres"})
	return server
}
