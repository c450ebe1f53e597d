// Package zookeeperserver runs real ZooKeeper ensembles for tests. They use free ports and a temporary directory, and
// are stopped when the test finishes.
//
//	ensemble := zookeeperserver.Start(t, 3)
//	store, err := zookeeper.Open(ctx, zookeeper.Config{Hosts: ensemble.Addrs(), Prefix: "/service/orders"})
//	...
//	ensemble.Freeze(ensemble.Leader())
//
// The package requires Linux and does not depend on a ZooKeeper client library. .ci/deps installs the server. fsync is
// disabled, so data survives a server crash but not a host crash. Each server is a Java process that needs about a
// second to start and 100 MB of memory.
package zookeeperserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// Options configure StartWith. The zero value starts one server without TLS.
type Options struct {
	// Servers is the number of servers; 0 means 1.
	Servers int

	// Tick is tickTime; zero means 200 ms. The minimum session timeout is two ticks, and an election takes a few.
	Tick time.Duration

	// Config is added to every server's zoo.cfg, such as "ssl.keyStore.location=/tmp/server.pem".
	Config []string

	// TLS gives every server an additional TLS port; see SecureAddrs. Config must then provide the key and trust
	// stores. It selects the Netty connection factory, the only one that supports TLS.
	TLS bool
}

// Ensemble is a set of running servers, identified by index. It also has the methods Kill, Freeze and Thaw.
type Ensemble struct {
	process.Cluster
	options   Options
	javaPath  string
	classpath string
}

// Indexes into a server's addresses.
const (
	clientPortIndex = iota
	tlsPortIndex
	peerPortIndex
	electionPortIndex
	portCount
)

// Start starts the given number of servers and waits until they serve requests. If ZooKeeper is not installed (see
// Classpath), the test is skipped, or fails if the environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB, servers int) *Ensemble {
	t.Helper()
	return StartWith(t, Options{Servers: servers})
}

// StartWith is Start with options.
func StartWith(t testing.TB, o Options) *Ensemble {
	t.Helper()
	jars, err := Classpath()
	java := ""
	if err == nil {
		java, err = exec.LookPath("java")
	}
	process.SkipIfUnavailable(t, "zookeeperserver", err)
	if o.Tick <= 0 {
		o.Tick = 200 * time.Millisecond
	}
	e := &Ensemble{options: o, javaPath: java, classpath: jars}
	e.Cluster.Start(t, process.ServerSpec{Name: "zookeeperserver", PortCount: portCount, Command: e.command,
		CheckReady: checkServing},
		max(o.Servers, 1))
	return e
}

// Addrs returns the host:port of all servers, running or not, by index.
func (e *Ensemble) Addrs() []string { return e.addrsAt(clientPortIndex) }

// SecureAddrs is like Addrs for the TLS ports.
func (e *Ensemble) SecureAddrs() []string { return e.addrsAt(tlsPortIndex) }

func (e *Ensemble) addrsAt(which int) []string {
	all := make([]string, len(e.Members))
	for i, m := range e.Members {
		all[i] = m.Addrs[which]
	}
	return all
}

// Leader returns the index of the leader or standalone server. If there is none within a minute, it fails the test and
// returns -1.
func (e *Ensemble) Leader() int {
	for end := time.Now().Add(process.ReadyTimeout); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
		for i, m := range e.Members {
			if mode := modeOf(m); mode == "leader" || mode == "standalone" {
				return i
			}
		}
	}
	e.T.Errorf("zookeeperserver: the ensemble has no leader")
	return -1
}

// Restart kills a server and starts it again with the same data and ports. It waits until the server serves requests,
// which requires a quorum.
func (e *Ensemble) Restart(i int) { e.RestartWithin(0, i) }

// writeConfig writes a server's configuration.
func (e *Ensemble) writeConfig(m *process.Member) error {
	data := filepath.Join(m.Dir, "data")
	if err := os.MkdirAll(data, 0o700); err != nil {
		return err
	}
	lines := []string{
		fmt.Sprintf("tickTime=%d", e.options.Tick.Milliseconds()), "initLimit=20", "syncLimit=5",
		"dataDir=" + data, "clientPortAddress=127.0.0.1", "clientPort=" + portOf(m.Addrs[clientPortIndex]),
		"maxClientCnxns=0", "maxSessionTimeout=120000", "admin.enableServer=false",
		"4lw.commands.whitelist=srvr,stat,mntr,ruok,cons,dump",
	}
	if e.options.TLS {
		lines = append(lines, "secureClientPort="+portOf(m.Addrs[tlsPortIndex]),
			"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory")
	}
	if len(e.Members) > 1 {
		for i, o := range e.Members {
			lines = append(lines, fmt.Sprintf("server.%d=%s:%s", i+1, o.Addrs[peerPortIndex],
				portOf(o.Addrs[electionPortIndex])))
		}
	}
	lines = append(lines, e.options.Config...)
	if err := os.WriteFile(filepath.Join(data, "myid"), fmt.Appendln(nil, slices.Index(e.Members, m)+1),
		0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(m.Dir, "zoo.cfg"), []byte(strings.Join(lines, "\n")+"\n"), 0o600)
}

// command returns the command line of a server.
func (e *Ensemble) command(m *process.Member) (program string, args []string, err error) {
	return e.javaPath, []string{
		// These options cut the startup time to about a second.
		"-Xmx96m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto", "-XX:-UsePerfData",
		"-Dzookeeper.forceSync=no", "-Dzookeeper.cnxTimeout=1000", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", e.classpath, "org.apache.zookeeper.server.quorum.QuorumPeerMain", filepath.Join(m.Dir, "zoo.cfg"),
	}, e.writeConfig(m)
}

// checkServing checks that a server serves requests, which requires a leader.
func checkServing(_ context.Context, m *process.Member) error {
	if modeOf(m) == "" {
		return errors.New("the server is not serving requests")
	}
	return nil
}

// modeOf returns a server's mode (leader, follower or standalone), or "" if it is not serving.
func modeOf(m *process.Member) string {
	c, err := net.DialTimeout("tcp", m.Addrs[clientPortIndex], time.Second)
	if err != nil {
		return ""
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	if _, err := c.Write([]byte("srvr")); err != nil {
		return ""
	}
	text, err := io.ReadAll(c)
	if err != nil {
		return ""
	}
	_, after, _ := strings.Cut(string(text), "Mode: ")
	mode, _, _ := strings.Cut(after, "\n")
	return mode
}

// Classpath returns the Java class path: PGREGENT_ZOOKEEPER, or the jars of Debian's packages zookeeper and
// libslf4j-java. The manifest of zookeeper.jar omits some of the jars needed for TLS.
func Classpath() (string, error) {
	if named := os.Getenv("PGREGENT_ZOOKEEPER"); named != "" {
		return named, nil
	}
	var jars []string
	for _, name := range []string{"zookeeper", "slf4j-simple", "netty-codec", "netty-resolver",
		"netty-transport-native-unix-common"} {
		jar := filepath.Join("/usr/share/java", name+".jar")
		if _, err := os.Stat(jar); err != nil {
			return "", errors.New("ZooKeeper not found: run .ci/deps, or list its jars in PGREGENT_ZOOKEEPER")
		}
		jars = append(jars, jar)
	}
	return strings.Join(jars, ":"), nil
}

func portOf(addr string) string {
	_, p, _ := net.SplitHostPort(addr) // it came from a listener
	return p
}
