// Package page tests the status page, which every node serves, in a browser.
package page

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) { os.Exit(postgrestest.Main(m)) }
