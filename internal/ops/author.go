package ops

import (
	"os"
	"os/user"
	"strconv"
)

// DefaultAuthor identifies the user and the host of this process, for the records that an operation writes.
func DefaultAuthor() string {
	name := "uid " + strconv.Itoa(os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if invoker := os.Getenv("SUDO_USER"); invoker != "" {
		name = invoker + " as " + name
	}
	host, _ := os.Hostname()
	return name + " on " + host
}
