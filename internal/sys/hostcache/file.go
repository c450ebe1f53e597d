package hostcache

import (
	"context"
	"log/slog"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

const (
	// pollInterval is how soon a new name is resolved and a new address is saved.
	pollInterval = 2 * time.Second
	// prefetchInterval is how often Prefetch resolves a name that nothing else has needed.
	prefetchInterval = 30 * time.Second
)

var fileFormat = versioned.Format{Name: "the file of last known addresses", Version: 1}

type savedAddresses struct {
	Hosts map[string][]netip.Addr `json:"hosts"`
}

// Load adds the addresses in a file that KeepSaved has written, for the names that have none yet. It ignores a file that is
// missing or damaged, because DNS normally works.
func Load(file string) { process.load(file) }

func (c *cache) load(file string) {
	var saved savedAddresses
	if data, err := os.ReadFile(file); err != nil || fileFormat.Unmarshal(data, &saved) != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, addresses := range saved.Hosts {
		if e := c.entryLocked(name); e.addresses == nil && len(addresses) > 0 {
			e.addresses = addresses
		}
	}
}

// save writes no file if no name has been resolved, as in a cluster that uses only IP addresses.
func (c *cache) save(file string) error {
	saved := savedAddresses{Hosts: map[string][]netip.Addr{}}
	c.mu.Lock()
	for name, e := range c.entries {
		if e.addresses != nil {
			saved.Hosts[name] = e.addresses
		}
	}
	c.mu.Unlock()
	if len(saved.Hosts) == 0 {
		return nil
	}
	data, err := fileFormat.Marshal(saved)
	if err == nil {
		_, err = atomicfile.WriteIfChanged(file, data, 0o600)
	}
	return err
}

// KeepSaved writes the known addresses to a file every 2 s if they have changed, until ctx is done.
func KeepSaved(ctx context.Context, file string, log *slog.Logger) {
	hasFailed := false
	poll(ctx, func() {
		err := process.save(file)
		if err != nil && !hasFailed {
			log.Warn("failed to save the last known addresses", "file", file, "error", err)
		}
		hasFailed = err != nil
	})
}

// Prefetch keeps the addresses of some servers known until ctx is done. A failover needs servers to which the process may never
// have connected. servers is called every 2 s, and returns URLs or host:port pairs.
func Prefetch(ctx context.Context, servers func() []string) {
	poll(ctx, func() {
		for _, server := range servers() {
			if !strings.Contains(server, "://") {
				server = "//" + server
			}
			if u, err := url.Parse(server); err == nil && IsName(u.Hostname()) {
				Peek(u.Hostname(), prefetchInterval)
			}
		}
	})
}

// poll calls f at once, and then every pollInterval until ctx is done.
func poll(ctx context.Context, f func()) {
	tick := time.Tick(pollInterval)
	for {
		f()
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}
