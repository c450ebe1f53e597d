//go:build !linux

package guardclient

import (
	"context"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

func lockDataDirForAgent(context.Context, string) (release func(), err error) {
	return nil, osproc.ErrUnsupported
}
