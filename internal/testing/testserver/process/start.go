package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// SkipIfUnavailable skips the test if err, the reason why a server is unavailable, is not nil. If PGREGENT_REQUIRE is
// 1, as under "make test", it fails the test instead. name is the calling package.
func SkipIfUnavailable(t testing.TB, name string, err error) {
	t.Helper()
	if !osproc.Supported {
		err = osproc.ErrUnsupported
	}
	switch {
	case err == nil:
	case os.Getenv("PGREGENT_REQUIRE") == "1":
		t.Fatalf("%s: %v", name, err)
	default:
		t.Skipf("%s: %v", name, err)
	}
}

// Start calls start with a temporary directory and registers stop as a cleanup function. If start fails because a port
// was taken meanwhile, Start calls stop and retries in a new directory, up to three attempts in total; start must
// allocate new ports each time. Any other error fails the test. name is the calling package.
func Start(t testing.TB, name string, start func(dir string) error, stop func()) {
	t.Helper()
	dir := t.TempDir() // registered before stop, so it is removed after stop has run
	t.Cleanup(stop)
	for try := 1; ; try++ {
		err := start(filepath.Join(dir, fmt.Sprintf("try%d", try)))
		if err == nil {
			return
		}
		stop()
		// Java capitalizes the message.
		if try == 3 || !strings.Contains(strings.ToLower(err.Error()), "address already in use") {
			t.Fatalf("%s: %v", name, err)
		}
	}
}

// FreeAddrs returns n unused addresses on 127.0.0.1. The ports are below the ephemeral range
// (net.ipv4.ip_local_port_range), where an outgoing connection could take them before a server starts or during its
// restart. Each port is reserved for the life of this process by an abstract Unix socket.
//
// postgrestest.FreePort uses the same scheme and socket names. The code is duplicated because DCS packages must not
// import PostgreSQL packages.
func FreeAddrs(n int) ([]string, error) {
	addrs := make([]string, n)
	for i := range addrs {
		var err error
		if addrs[i], err = freeAddr(); err != nil {
			return nil, err
		}
	}
	return addrs, nil
}

const lowestPort, endOfPorts = 10240, 32768

func freeAddr() (string, error) {
	last := errors.New("all ports are reserved")
	for range 100 {
		port := lowestPort + rand.IntN(endOfPorts-lowestPort)
		claim, err := net.Listen("unix", fmt.Sprintf("@pgregent-test-port-%d", port))
		if err != nil {
			last = err
			continue
		}
		portReservations.Store(port, claim) // keep a reference, or the finalizer would close the listener
		addr := fmt.Sprintf("127.0.0.1:%d", port)
		l, err := net.Listen("tcp", addr)
		if err == nil {
			_ = l.Close()
			return addr, nil
		}
		last = err
	}
	return "", fmt.Errorf("no free port after 100 attempts: %w", last)
}

// portReservations holds the sockets that reserve this process's ports.
var portReservations sync.Map

// Get sends a GET request with a timeout of 2 s and returns the status code and body.
func Get(ctx context.Context, url string) (status int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, nil, err
	}
	req.Close = true // leave no idle connection for a goroutine leak check to find
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}
