//go:build !linux

package keeper

import (
	"io"
	"net"
)

func direct(conn net.Conn) io.ReadWriter { return conn }
