package rest

import (
	"fmt"

	public "github.com/pgregent/pgregent/ha/rest"
)

// The options of the handler and the client. Package ha/rest documents them.
//
//nolint:revive // The comment applies to the whole group.
type (
	Options       = public.Options
	ClientOptions = public.ClientOptions
	Credential    = public.Credential
	Role          = public.Role
)

// Roles.
const (
	RoleNone     = public.RoleNone
	RoleRead     = public.RoleRead
	RoleOperator = public.RoleOperator
	RoleAdmin    = public.RoleAdmin
)

// ParseRole parses a role name: read, operator or admin.
func ParseRole(s string) (Role, error) {
	for _, r := range []Role{RoleRead, RoleOperator, RoleAdmin} {
		if s == r.String() {
			return r, nil
		}
	}
	return RoleNone, fmt.Errorf("unknown role %q, expected read, operator or admin", s)
}
