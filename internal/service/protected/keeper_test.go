package protected

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/problem"
)

var (
	clusterKey = bytes.Repeat([]byte("k"), MinKeySize)
	otherKey   = bytes.Repeat([]byte("o"), MinKeySize)
)

// testCluster has the members a, b and c, of which a is the leader. A member sees the DCS only in observe, so that a test
// decides every race.
type testCluster struct {
	t       *testing.T
	store   *faultydcs.Store
	a, b, c *testMember
}

type testMember struct {
	cluster *testCluster
	name    string
	dir     string
	keeper  *Keeper
	stop    func()

	mu         sync.Mutex
	isRunning  bool
	keys       [][]byte
	deriveErr  error
	certifyErr error
	certified  []string
	applied    []pgsettings.Overlay
	problems   []problem.Problem
	requests   int // to the DCS and to peers
	log        bytes.Buffer
}

func inCluster(t *testing.T, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, store: faultydcs.NewServer(dcs.ProcessClock()).Open("/service/test")}
		defer func() { _ = c.store.Close() }()
		c.put(cluster.KeyInitialize, []byte("7000000000000000001"))
		c.put(cluster.KeyLeader, []byte("a"))
		newMember := func(name string) *testMember {
			c.put(cluster.MembersPrefix+name, []byte(`{"api_url":"http://`+name+`/patroni","pgregent":"dev"}`))
			return &testMember{cluster: c, name: name, dir: t.TempDir(), keys: [][]byte{clusterKey}}
		}
		c.a, c.b, c.c = newMember("a"), newMember("b"), newMember("c")
		for _, m := range c.members() {
			m.start()
			defer func() { m.stop() }()
		}
		c.settle()
		test(t, c)
	})
}

func (c *testCluster) members() []*testMember { return []*testMember{c.a, c.b, c.c} }

func (c *testCluster) commit(op dcs.Op) {
	_, err := c.store.Commit(c.t.Context(), dcs.Txn{Then: []dcs.Op{op}})
	require.NoError(c.t, err)
}

func (c *testCluster) put(key string, value []byte) { c.commit(dcs.Put(key, value)) }

func (c *testCluster) snapshot() dcs.Snapshot {
	snap, err := c.store.Read(c.t.Context())
	require.NoError(c.t, err)
	return snap
}

func (c *testCluster) stored() []byte {
	item, _ := c.snapshot().Item(cluster.KeyProtected)
	return item.Value
}

// settle lets all members observe the DCS until it stops changing.
func (c *testCluster) settle() {
	for range 10 {
		before := c.snapshot()
		for _, m := range c.members() {
			m.observe()
		}
		if after, _ := c.snapshot().Item(cluster.KeyProtected); after.Version == itemVersion(before) {
			return
		}
	}
	c.t.Fatal("the members keep overwriting each other")
}

func itemVersion(snap dcs.Snapshot) dcs.Version {
	item, _ := snap.Item(cluster.KeyProtected)
	return item.Version
}

// requireEverywhere checks the archive_command of all members, and of the DCS under key.
func (c *testCluster) requireEverywhere(key []byte, command string) {
	c.t.Helper()
	for _, m := range c.members() {
		require.Equal(c.t, command, m.command(), m.name)
		require.Empty(c.t, m.problemCodes(), m.name)
	}
	d, _, err := ringOf(c.t, key, "test").open(c.stored())
	require.NoError(c.t, err)
	require.Equal(c.t, command, d.Parameters["archive_command"], "in the DCS")
}

func ringOf(t *testing.T, key []byte, scope string) keyring {
	ring, err := newKeyring([][]byte{key}, scope)
	require.NoError(t, err)
	return ring
}

func (m *testMember) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *testMember) Write(p []byte) (n int, err error) {
	m.locked(func() { n, err = m.log.Write(p) })
	return n, err
}

func (m *testMember) ReadSnapshot(ctx context.Context) (dcs.Snapshot, error) {
	m.locked(func() { m.requests++ })
	return m.cluster.store.Read(ctx)
}

func (m *testMember) Commit(ctx context.Context, txn dcs.Txn) error {
	m.locked(func() { m.requests++ })
	_, err := m.cluster.store.Commit(ctx, txn)
	return err
}

func (m *testMember) post(_ context.Context, address string, body []byte) (string, int, error) {
	m.locked(func() { m.requests++ })
	u, _ := url.Parse(address)
	for _, to := range m.cluster.members() {
		var keeper *Keeper
		to.locked(func() {
			if to.name == u.Host && to.isRunning {
				keeper = to.keeper
			}
		})
		if keeper != nil {
			sealed, err := keeper.Exchange(body)
			return string(sealed), http.StatusOK, err
		}
	}
	return "", 0, errors.New("connection refused")
}

func (m *testMember) newKeeper() *Keeper {
	return NewKeeper(Config{
		Member: m.name, Scope: "test", StateDir: m.dir, DCS: m, Post: m.post, Log: slog.New(slog.NewTextHandler(m, nil)),
		Keys: func() (keys [][]byte, _ error) {
			m.locked(func() { keys = m.keys })
			return keys, nil
		},
		Derive: func(_ context.Context, s Settings) (derived postgres.Settings, err error) {
			if s.Backups != nil {
				derived.Parameters = map[string]string{"archive_command": "push " + s.Backups.Location.URL}
			}
			m.locked(func() { err = m.deriveErr })
			return derived, err
		},
		Certify: func(_ context.Context, names []string) (err error) {
			m.locked(func() {
				if err = m.certifyErr; err == nil {
					m.certified = names
				}
			})
			return err
		},
		Apply:  func(o pgsettings.Overlay) { m.locked(func() { m.applied = append(m.applied, o) }) },
		Report: func(found []problem.Problem) { m.locked(func() { m.problems = found }) },
	})
}

func (m *testMember) start() {
	keeper := m.newKeeper()
	m.locked(func() { m.keeper, m.isRunning, m.applied = keeper, true, nil })
	ctx, cancel := context.WithCancel(m.cluster.t.Context())
	require.NoError(m.cluster.t, keeper.Start(ctx))
	go keeper.Run(ctx)
	synctest.Wait()
	m.stop = func() {
		m.locked(func() { m.isRunning = false })
		cancel()
		synctest.Wait()
	}
}

func (m *testMember) observe() {
	snap := m.cluster.snapshot()
	m.keeper.Observe(snap, new(cluster.FromSnapshot(snap)))
	synctest.Wait()
}

func (m *testMember) setKeys(keys ...[]byte) {
	m.locked(func() { m.keys = keys })
	m.keeper.Refresh()
	synctest.Wait()
	m.cluster.settle()
}

func (m *testMember) update(change func(*Settings)) error {
	defer synctest.Wait()
	_, err := m.keeper.Update(m.cluster.t.Context(), "alice", func(s *Settings) error { change(s); return nil })
	return err
}

func withCommand(command string) func(*Settings) {
	return func(s *Settings) { s.Parameters = map[string]string{"archive_command": command} }
}

// set changes archive_command, and returns the sealed value.
func (m *testMember) set(command string) []byte {
	require.NoError(m.cluster.t, m.update(withCommand(command)))
	m.cluster.settle()
	return m.cluster.stored()
}

// commands returns every archive_command that was applied since the member's start.
func (m *testMember) commands() (all []string) {
	m.locked(func() {
		for _, o := range m.applied {
			all = append(all, o.Settings.Parameters["archive_command"])
		}
	})
	return all
}

func (m *testMember) command() string {
	all := append([]string{""}, m.commands()...)
	return all[len(all)-1]
}

func (m *testMember) problemCodes() (codes []problem.Code) {
	m.locked(func() {
		for _, p := range m.problems {
			codes = append(codes, p.Code)
		}
	})
	return codes
}

func TestUpdateReachesAllMembers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		_, changed := c.c.keeper.Current()
		c.b.set("one")
		c.requireEverywhere(clusterKey, "one")
		<-changed
		c.a.set("one")
		s, _ := c.c.keeper.Current()
		require.Equal(t, uint64(1), s.Generation, "a change without effect")
		require.Equal(t, "alice", s.Author)

		requests := c.b.requests
		time.Sleep(time.Hour) //nolint:forbidigo // Simulated time, in which an idle member must send nothing.
		c.settle()
		require.Equal(t, requests, c.b.requests, "an idle member")
	})
}

func TestConcurrentUpdatesAreNotLost(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		var once sync.Once
		require.NoError(t, c.a.update(func(s *Settings) {
			once.Do(func() { require.NoError(t, c.b.update(withCommand("b"))) })
			s.HBA = []string{"local all all peer"}
		}))
		c.settle()
		c.requireEverywhere(clusterKey, "b")
		s, _ := c.b.keeper.Current()
		require.Len(t, s.HBA, 1)
	})
}

func TestEditConflictsOnlyWithOtherEdits(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		edit := func(generation uint64, value string) error {
			return c.a.keeper.Edit(t.Context(), Edit{Generation: generation,
				PostgreSQL: PostgreSQL{Parameters: map[string]string{"archive_command": value}}})
		}
		require.NoError(t, edit(0, "first"))
		require.NoError(t, c.b.update(func(s *Settings) { s.DiscardWAL = true }))
		require.NoError(t, c.b.update(func(s *Settings) { s.Restore = &Restore{ID: "r"} }))
		require.Error(t, edit(0, "outdated"))
		require.Error(t, edit(4, "from the future"))
		require.NoError(t, edit(1, "second"))
		require.Error(t, edit(3, "outdated"))
		c.settle()
		require.Equal(t, "second", c.b.command())
	})
}

func TestSecretsStayPrivate(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		require.NoError(t, c.a.update(func(s *Settings) {
			s.HBA = []string{"host all all all ldap ldapbindpasswd=canary"}
			s.Parameters = map[string]string{"restore_command": "fetch canary"}
			s.Backups = &Backups{Location: backup.Location{URL: "s3://user:canary@bucket", Key: "canary",
				Options: map[string]string{"sas": "canary"}}}
		}))
		require.Contains(t, c.b.log.String(), "author=alice")
		require.Contains(t, c.b.log.String(), "postgresql.pg_hba")
		require.NotContains(t, c.b.log.String()+string(c.stored()), "canary")
		_, _, err := ringOf(t, otherKey, "test").open(c.stored())
		require.ErrorIs(t, err, errCannotOpen)
		info, err := os.Stat(filepath.Join(c.b.dir, File))
		require.NoError(t, err)
		require.Zero(t, info.Mode().Perm()&0o077)
	})
}

func TestAttacksOnRunningMembers(t *testing.T) {
	evil, err := newDocument(Settings{Generation: 99, Parameters: map[string]string{"archive_command": "evil"},
		Backups: &Backups{Location: backup.Location{URL: "s3://evil"}}, Restore: &Restore{ID: "evil", Confirmed: true}})
	require.NoError(t, err)
	put := func(value []byte) dcs.Op { return dcs.Put(cluster.KeyProtected, value) }
	for name, attack := range map[string]func(old, current []byte) dcs.Op{
		"delete":        func(_, _ []byte) dcs.Op { return dcs.Delete(cluster.KeyProtected) },
		"replay":        func(old, _ []byte) dcs.Op { return put(old) },
		"garbage":       func(_, _ []byte) dcs.Op { return put([]byte("\xff")) },
		"clear text":    func(_, _ []byte) dcs.Op { return put(evil.text) },
		"another key":   func(_, _ []byte) dcs.Op { return put(ringOf(t, otherKey, "test").seal(evil)) },
		"another scope": func(_, _ []byte) dcs.Op { return put(ringOf(t, clusterKey, "staging").seal(evil)) },
		"altered": func(_, current []byte) dcs.Op {
			var e Envelope
			require.NoError(t, sealedFormat.Unmarshal(current, &e))
			e.Sealed[20] ^= 1
			value, _ := sealedFormat.Marshal(e)
			return put(value)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *testCluster) {
				op := attack(c.a.set("old"), c.a.set("new"))
				c.commit(op)
				_, _ = c.b.keeper.Exchange(op.Value)
				c.b.observe()
				c.settle()
				c.requireEverywhere(clusterKey, "new")
				require.Equal(t, []string{"old", "new"}, c.b.commands())
				s, _ := c.b.keeper.Current()
				require.Nil(t, s.Backups)
				require.Nil(t, s.Restore)
			})
		})
	}
}

func TestReplayToReturningMember(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *testCluster){
		"with its state":    func(*testing.T, *testCluster) {},
		"without its state": func(t *testing.T, c *testCluster) { c.c.dir = t.TempDir() },
		"with damaged state": func(t *testing.T, c *testCluster) {
			require.NoError(t, os.WriteFile(filepath.Join(c.c.dir, File), []byte("{"), 0o600))
		},
		"with the peers hidden": func(_ *testing.T, c *testCluster) {
			c.commit(dcs.Delete(cluster.MembersPrefix + "a"))
			c.commit(dcs.Delete(cluster.MembersPrefix + "b"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *testCluster) {
				c.a.set("first")
				c.c.stop()
				replayed := c.a.set("replayed")
				c.a.set("current")
				c.put(cluster.KeyProtected, replayed)
				prepare(t, c)
				c.c.start()
				c.c.observe()
				require.NotContains(t, c.c.commands(), "replayed")
				c.requireEverywhere(clusterKey, "current")
			})
		})
	}
}

func TestUpdateIsNotBasedOnReplay(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		old := c.a.set("old")
		c.c.locked(func() { c.c.isRunning = false }) // It receives no requests.
		require.NoError(t, c.a.update(withCommand("new")))
		c.put(cluster.KeyProtected, old)
		require.NoError(t, c.c.update(func(s *Settings) { s.Ident = []string{"map a b"} }))
		c.settle()
		c.requireEverywhere(clusterKey, "new")
	})
}

func TestSavedSettingsApplyWithoutDCS(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.a.set("one")
		for _, m := range c.members() {
			m.stop()
		}
		c.store.Inject(faultydcs.Hang, 100)
		began := time.Now()
		c.b.start()
		require.Equal(t, "one", c.b.command())
		require.Zero(t, time.Since(began))
	})
}

func TestSameGenerationConverges(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		backupOfDCS := c.a.set("base")
		c.b.stop()
		c.c.stop()
		c.a.set("lost")
		c.a.stop()
		c.put(cluster.KeyProtected, backupOfDCS)
		time.Sleep(time.Minute) //nolint:forbidigo // Simulated time, which orders the two changes.
		c.b.start()
		c.b.set("later")
		c.a.start()
		c.c.start()
		c.settle()
		c.requireEverywhere(clusterKey, "later")
	})
}

func TestKeyReplacement(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.a.set("one")
		c.c.stop() // It misses the whole replacement.
		for _, keys := range [][][]byte{{clusterKey, otherKey}, {otherKey, clusterKey}, {otherKey}} {
			c.b.setKeys(keys...)
			c.a.setKeys(keys...)
			require.Empty(t, append(c.a.problemCodes(), c.b.problemCodes()...))
		}
		c.b.set("two")
		c.c.start()
		c.settle()
		require.Equal(t, "one", c.c.command())
		require.Equal(t, []problem.Code{problemcode.ProtectedSettingsUnreadable}, c.c.problemCodes())
		require.ErrorIs(t, c.c.update(withCommand("stale")), api.ErrRejected)
		c.c.setKeys(otherKey)
		c.requireEverywhere(otherKey, "two")

		forged, err := newDocument(Settings{Generation: 99})
		require.NoError(t, err)
		c.put(cluster.KeyProtected, ringOf(t, clusterKey, "test").seal(forged))
		c.settle()
		c.requireEverywhere(otherKey, "two")
	})
}

func TestLaterFormatIsLeftAlone(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.a.set("one")
		later := []byte(`{"format":2}`)
		c.put(cluster.KeyProtected, later)
		c.settle()
		err := c.a.update(withCommand("two"))
		require.ErrorIs(t, err, api.ErrRejected)
		require.Equal(t, later, c.stored())
		require.Equal(t, []problem.Code{problemcode.ProtectedSettingsUnreadable}, c.a.problemCodes())

		require.ErrorContains(t, err, "delete the key")
		c.commit(dcs.Delete(cluster.KeyProtected))
		c.settle()
		require.Empty(t, c.a.problemCodes())
		require.NoError(t, c.a.update(withCommand("two")))

		c.a.stop()
		require.NoError(t, os.WriteFile(filepath.Join(c.a.dir, File), later, 0o600))
		require.ErrorIs(t, c.a.newKeeper().Start(t.Context()), versioned.ErrUnsupported)
	})
}

func TestRemovedClusterIsNotWrittenBack(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.a.set("one")
		c.commit(dcs.Delete(cluster.KeyInitialize))
		c.commit(dcs.Delete(cluster.KeyProtected))
		c.settle()
		require.Empty(t, c.stored())
	})
}

func TestWithoutKey(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.c.setKeys()
		require.ErrorIs(t, c.c.update(withCommand("one")), ErrNoKey)
		require.Empty(t, c.c.problemCodes())
		c.a.set("one")
		require.Equal(t, []problem.Code{problemcode.ProtectedSettingsUnreadable}, c.c.problemCodes())
	})
}

func TestFailedDeriveKeepsPreviousResult(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		archiveTo := func(url string) {
			require.NoError(t, c.a.update(func(s *Settings) { s.Backups = &Backups{Location: backup.Location{URL: url}} }))
			c.settle()
		}
		c.a.set("by hand")
		archiveTo("/one")
		c.b.locked(func() { c.b.deriveErr = errors.New("not installed") })
		archiveTo("/two")
		c.b.stop()
		c.b.start()
		require.Equal(t, []string{"push /one"}, c.b.commands())
		require.Equal(t, []problem.Code{problemcode.ProtectedSettingsNotApplied}, c.b.problemCodes())

		c.b.locked(func() { c.b.deriveErr = nil })
		time.Sleep(maxRetryBackoff) //nolint:forbidigo // Simulated time, in which the member retries.
		require.Equal(t, "push /two", c.b.command())
		require.Empty(t, c.b.problemCodes())
	})
}

func TestSeedAndImport(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.a.stop()
		require.NoError(t, Seed(c.a.dir, "test", Settings{Parameters: map[string]string{"archive_command": "seed"}}))
		c.a.start()
		c.settle()
		c.requireEverywhere(clusterKey, "seed")

		_, exported, err := Export(c.b.dir, "test")
		require.NoError(t, err)
		dir := t.TempDir()
		require.NoError(t, Import(dir, "test", exported))
		s, _, err := Export(dir, "test")
		require.NoError(t, err)
		require.Equal(t, uint64(1), s.Generation)
		_, _, err = Export(dir, "another")
		require.ErrorContains(t, err, "scope")

		require.ErrorIs(t, c.a.update(withCommand(strings.Repeat("x", maxDocumentSize))), api.ErrInvalid)
	})
}
