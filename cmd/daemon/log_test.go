package daemon

import (
	"bufio"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
)

// The log's destination (a pipe, a container's log driver, a disk) may block. That must not block the HA loop, or the
// lease would expire.
func TestLogThatIsNotRead(t *testing.T) {
	read, write := io.Pipe()
	l, err := newLogs(config.Log{}, write)
	require.NoError(t, err)
	log, done := l.log, make(chan struct{})
	go func() {
		defer close(done)
		for range 20_000 {
			log.Info("a line", "with", strings.Repeat("x", 100))
		}
	}()
	select {
	case <-done:
	case <-time.After(20 * time.Second):
		t.Fatal("the program waits for who reads its log")
	}
	lines, lost := bufio.NewScanner(read), false
	for !lost && lines.Scan() {
		lost = strings.Contains(lines.Text(), "dropped log messages")
	}
	require.True(t, lost, "it says that something is missing")
	log.Info("again")
	for lines.Scan() && !strings.Contains(lines.Text(), "again") {
	}
	require.Contains(t, lines.Text(), "again")
}
