// Command pgregent-etcd runs one member of the embedded DCS. It is a program of its own, so that a daemon with an
// external DCS does not carry the etcd server in its memory. The daemon starts it; it is not run manually.
package main

import "github.com/pgregent/pgregent/cmd/internal/embedded/server"

func main() { server.Main() }
