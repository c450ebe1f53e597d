package api_test

import (
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// The errors of this package classify why an administrative request failed.
func ExampleRefusal() {
	var err error = &api.Refusal{Text: "postgres is still starting", Err: api.ErrOutcomeUnknown}

	switch {
	case errors.Is(err, api.ErrOutcomeUnknown):
		fmt.Println("check the member before retrying:", err)
	case errors.Is(err, api.ErrRejected):
		fmt.Println("nothing was changed:", err)
	}
	// Output: check the member before retrying: postgres is still starting
}
