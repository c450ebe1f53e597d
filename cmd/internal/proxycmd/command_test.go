package proxycmd

import (
	"bufio"
	"context"
	"encoding/json"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func execute(ctx context.Context, log io.Writer, args ...string) error {
	c := Command("test")
	c.SilenceUsage = true
	c.SilenceErrors = true
	c.SetErr(log)
	c.SetArgs(append([]string{}, args...)) // with nil, cobra would use the test's arguments
	return c.ExecuteContext(ctx)
}

func TestInvalidOptions(t *testing.T) {
	const secret = "pgp1.very-secret"
	t.Setenv(tokenVariable, "")
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = taken.Close() }()
	file := writeFile(t, secret+"\n")
	const url = "--url http://127.0.0.1:1 "

	for args, want := range map[string]string{
		"":                                             "token create --proxy",
		secret:                                         "takes no arguments",
		"--token-file " + secret:                       "cannot read the file of --token-file",
		"--token-file " + file:                         "token",
		"--token-file " + writeFile(t, "\n"):           "is empty",
		"--ca-file " + file:                            "require --url",
		"--url http://user:" + secret + "@pg1":         "contains a user name",
		url + "--token-file " + file:                   "cannot be combined",
		url + "--username monitor":                     "must be given together",
		url + "--ca-file " + file:                      "no certificate",
		url + "--cert-file " + file:                    "--cert-file and --key-file",
		url + "--hold 0s":                              "--hold is 0s",
		url + "--keep-listen 0.0.0.0:5431":             "specify a loopback address",
		url + "--keep-listen 5431":                     "specify a loopback address",
		url + "--keep-listen " + t.TempDir():           "is a directory",
		url + "--keep-listen " + file:                  "--keep-listen: ",
		url + "--keep-listen " + taken.Addr().String(): "--keep-listen: ",
		url + "--site east":                            "--site requires --read-listen",
		url + "--read-listen :0 --max-lag 0":           `--max-lag is "0"`,
		url + "--read-listen :0 --max-lag 5s":          `--max-lag is "5s"`,
		url + "--listen=":                              "--listen is empty",
		url + "--listen " + taken.Addr().String():      "--listen: ",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		err := execute(ctx, io.Discard, strings.Fields("--keep-listen= "+args)...)
		cancel()
		require.ErrorContains(t, err, want, args)
		require.NotContains(t, err.Error(), secret, args)
	}
}

// The proxy sends its credentials to a member that it has verified, listens before it knows a primary, and exits without an
// error when it is stopped. TestQuickStart in test/e2e/lifecycle runs it with a token and a real cluster.
func TestStartAndStop(t *testing.T) {
	logins := make(chan string, 1)
	member := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		select {
		case logins <- user + ":" + password:
		default:
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer member.Close()
	args := []string{"--url", member.URL, "--username", "monitor", "--password-file", writeFile(t, "pass word\r\n"),
		"--ca-file", writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: member.Certificate().Raw}))),
		"--listen", "127.0.0.1:0", "--read-listen", "127.0.0.1:0", "--log-json"}

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	log, logWriter := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- execute(ctx, logWriter, args...)
		_ = logWriter.Close()
	}()

	addresses := map[string]string{}
	for lines := bufio.NewScanner(log); len(addresses) < 2; {
		require.True(t, lines.Scan(), "the proxy exited")
		var record struct{ Message, Route, Address string }
		require.NoError(t, json.Unmarshal(lines.Bytes(), &record))
		if strings.HasPrefix(record.Message, "listening") {
			addresses[record.Route] = record.Address
		}
	}
	go func() { _, _ = io.Copy(io.Discard, log) }()
	for _, route := range []string{"primary", "read"} {
		conn, err := net.Dial("tcp", addresses[route])
		require.NoError(t, err, route)
		_ = conn.Close()
	}
	select {
	case login := <-logins:
		require.Equal(t, "monitor:pass word", login)
	case <-ctx.Done():
		t.Fatal("the proxy did not contact the member")
	}
	stop()
	require.NoError(t, <-done)
}
