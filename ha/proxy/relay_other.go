//go:build !linux

package proxy

import (
	"context"
	"sync"
)

func newRelay(context.Context, *sync.WaitGroup) (relay, error) { return portableRelay{}, nil }
