package exec_test

import (
	"fmt"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/callbacks/exec"
)

// Add the result of New to ha.Config.Callbacks. After a promotion, the node then runs
// "/usr/local/bin/notify --channel dba on_role_change primary orders", where orders is the cluster's name.
func Example() {
	scripts := exec.New(map[callbacks.Action]string{callbacks.OnRoleChange: "/usr/local/bin/notify --channel dba"})
	fmt.Println("retried after a failure:", !scripts.Options().NoRetry)
	// Output: retried after a failure: false
}
