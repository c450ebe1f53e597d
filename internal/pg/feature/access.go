package feature

import "context"

// AccessChecker gives access to the rules for client authentication.
type AccessChecker interface {
	// CheckHBA returns an error if the lines of pg_hba.conf would lock out the accounts that the controllers use. memberHosts
	// are the published hosts of all members. CheckHBA does not block, and may overlap any other method.
	CheckHBA(lines, memberHosts []string) error
	// ReadHBA returns the text of every version of pg_hba.conf that may apply to a connection made in the last 5 s, or after
	// the next reload. Under Settings.RejectClients, that includes the unrestricted version. It returns an error if the server
	// may be using a version that is unknown. It may block on the disk, and may overlap any other method.
	ReadHBA(ctx context.Context) ([]string, error)
}
