package admin

import (
	"os"
	"os/user"
	"strconv"
)

// defaultAuthor returns the default of Config.Author.
func defaultAuthor() string {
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
