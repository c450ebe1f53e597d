package lifecycle

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/testing/testserver/ownercode"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// apiClient sends requests to a member's REST API with the certificate that another member had when it was created.
type apiClient struct {
	t      *testing.T
	server *initrig.Member
	http   *http.Client
}

func newAPIClient(t *testing.T, server, holder *initrig.Member) apiClient {
	roots, err := rest.LoadCertPool("ca", server.PKIFile("ca.crt"))
	require.NoError(t, err)
	pair, err := tls.LoadX509KeyPair(holder.PKIFile("member.crt"), holder.PKIFile("member.key"))
	require.NoError(t, err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}}
	return apiClient{t, server, &http.Client{Timeout: initrig.Timeout, Transport: transport}}
}

func (c apiClient) open(method, path string) *http.Response {
	request, err := http.NewRequestWithContext(c.t.Context(), method, fmt.Sprintf("https://%s:%d%s", c.server.Host, c.server.APIPort, path), nil)
	require.NoError(c.t, err)
	request.Header.Set("Accept", "text/event-stream, */*")
	response, err := c.http.Do(request)
	require.NoError(c.t, err)
	return response
}

func (c apiClient) status(method, path string) int {
	response := c.open(method, path)
	_ = response.Body.Close()
	return response.StatusCode
}

func etcdPIDs(members ...*initrig.Member) (pids []int) {
	for _, m := range members {
		for _, pid := range m.PIDs() {
			if program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); strings.HasSuffix(program, "/pgregent-etcd") {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// TestRESTRefusesRemovedMembers also checks that current members keep their access while the DCS is down.
func TestRESTRefusesRemovedMembers(t *testing.T) {
	g := newGuide(t, 2, "--set", "ttl=20")
	pg1, pg2 := g.Members[0], g.Members[1]
	witness := g.Join("witness", "--witness")
	removed, member := newAPIClient(t, pg1, witness), newAPIClient(t, pg1, pg2)
	require.Equal(t, http.StatusOK, removed.status(http.MethodGet, "/store"))
	stream := removed.open(http.MethodGet, "/ui")
	defer func() { _ = stream.Body.Close() }()
	require.Equal(t, "text/event-stream", stream.Header.Get("Content-Type"))

	pg1.Run("member", "remove", "witness", "--force")
	for _, path := range []string{"/store", "/store?fresh", "/config", "/events"} {
		require.Equal(t, http.StatusForbidden, removed.status(http.MethodGet, path), path)
	}
	_, err := io.Copy(io.Discard, stream.Body)
	require.NoError(t, err, "the server must end the stream")

	t.Log("the name is used again")
	require.Equal(t, exitNotMember, witness.Wait())
	successor := g.Join("witness", "--witness")
	current := newAPIClient(t, pg1, successor)
	require.Equal(t, http.StatusOK, current.status(http.MethodGet, "/store"))
	require.Equal(t, http.StatusForbidden, removed.status(http.MethodGet, "/store"))
	require.Equal(t, http.StatusForbidden, removed.status(http.MethodPost, "/join/renew"))

	// The agent of pg2 has not seen either witness before.
	for _, stopped := range [][]*initrig.Member{{pg1, pg2, successor}, {pg1, successor}} {
		t.Logf("%d of 3 etcd servers hang", len(stopped))
		pids := etcdPIDs(stopped...)
		require.Len(t, pids, len(stopped))
		for _, pid := range pids {
			require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
		}
		for _, server := range []*initrig.Member{pg1, pg2} {
			current.server, member.server = server, server
			require.Equal(t, http.StatusOK, current.status(http.MethodGet, "/store"))
			require.Equal(t, http.StatusOK, member.status(http.MethodGet, "/store"))
		}
		require.Equal(t, http.StatusForbidden, removed.status(http.MethodGet, "/store"))
		if !slices.Contains(stopped, pg2) {
			onStandby := apiClient{t, pg2, removed.http}
			require.Equal(t, http.StatusForbidden, onStandby.status(http.MethodGet, "/store"))
		}
		for _, pid := range pids {
			require.NoError(t, syscall.Kill(pid, syscall.SIGCONT))
		}
	}

	t.Log("a data member is removed, and rejoins with the same certificate")
	require.Same(t, pg1, g.AwaitHealthy())
	member.server = pg1
	pg2.Stop()
	pg1.Run("member", "remove", "pg2", "--force")
	rig.Eventually(t, initrig.Timeout, "pg2 is refused", func() bool { return member.status(http.MethodGet, "/store") == http.StatusForbidden })
	pg2.Run("member", "rejoin", "--server", etcdAddress(pg1))
	pg2.Start()
	g.AwaitHealthy()
	require.Equal(t, http.StatusOK, member.status(http.MethodGet, "/store"))
}

// TestDatabaseOwner runs the commands that open a session in a user's database, and checks what SECURITY.md says about the roles
// in it.
//
//make:ci
func TestDatabaseOwner(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1")
	c.AwaitHealthy()
	recorder := ownercode.New(t)
	psql := func(sql string) string {
		return runClient(t, pg1, sql, "psql", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1")
	}
	psql(recorder.Script())
	recorder.Take()

	pg1.Run("edit-config", "--force", "-p", "work_mem=5MB")
	pg1.Run("edit-config", "--protected", "--force", "-p", "app.secret=canary")
	_, _ = pg1.Command("check", "--deep") // It warns that the cluster has only one member.
	patroni := filepath.Join(t.TempDir(), "patroni")
	require.NoError(t, os.Symlink(rig.ProgramPath("pgregent"), patroni))
	requireProgram(t, patroni, "--generate-config", fmt.Sprintf("--dsn=host=%s port=%d user=postgres dbname=postgres", pg1.Dir, pg1.PGPort))
	require.Empty(t, recorder.Take())

	rig.Eventually(t, initrig.Timeout, "any role can read a protected custom parameter", func() bool {
		return psql("SET SESSION AUTHORIZATION owner; SELECT pg_catalog.current_setting('app.secret', true)") == "canary\n"
	})
}
