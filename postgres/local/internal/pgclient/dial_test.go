package pgclient

import (
	"io"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
)

// pgconn closes a connection while its background reader is still reading. The race detector checks that this is safe.
func TestCloseInterruptsRead(t *testing.T) {
	client, server := net.Pipe()
	defer func() { _ = server.Close() }()
	conn := &tlsRefusalDetectingConn{Conn: client}
	var reader sync.WaitGroup
	reader.Go(func() {
		_, err := io.ReadFull(conn, make([]byte, 2))
		assert.Error(t, err)
	})
	_, err := server.Write([]byte("R"))
	assert.NoError(t, err)
	assert.NoError(t, conn.Close())
	reader.Wait()
}
