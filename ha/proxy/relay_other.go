//go:build !linux

package proxy

import (
	"context"
	"net"
	"sync"
)

func newRelay(context.Context, *sync.WaitGroup) (relay, error) { return portableRelay{}, nil }

func isUnresponsive(*net.TCPConn) bool { return false }
