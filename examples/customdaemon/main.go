// Command customdaemon is pgregent with one more callback, which writes the member's role to a file. Run it as
// "customdaemon run patroni.yml", with this section added to the file:
//
//	role_file:
//	  path: /run/postgresql/role
package main

import (
	"context"
	"os"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/cmd/daemon"
)

type settings struct {
	Path string `json:"path"`
}

func newRoleFile(s settings, _ daemon.Env) (callbacks.Callback, error) {
	return callbacks.Func(func(_ context.Context, e callbacks.Event) error {
		return os.WriteFile(s.Path, []byte(e.Role+"\n"), 0o644)
	}), nil
}

func main() {
	daemon.Main(daemon.Options{Extensions: []daemon.Extension{daemon.Callback("role_file", newRoleFile)}})
}
