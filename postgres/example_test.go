package postgres_test

import (
	"fmt"

	"github.com/pgregent/pgregent/postgres"
)

// A Controller applies the settings for the server's current role.
func ExampleSettings_ForRole() {
	settings := postgres.Settings{
		Parameters: map[string]string{"work_mem": "4MB"},
		Roles:      map[string]postgres.RoleSettings{"replica": {Parameters: map[string]string{"work_mem": "64MB"}}},
	}
	for _, role := range []string{"primary", "replica"} {
		fmt.Println(role, settings.ForRole(role).Parameters["work_mem"])
	}
	// Output:
	// primary 4MB
	// replica 64MB
}
