package zookeeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// Exhibitor configures host discovery through Netflix's Exhibitor, a supervisor for ZooKeeper. The zero value disables
// it.
type Exhibitor struct {
	// Hosts are the names of the Exhibitor hosts, without a port.
	Hosts []string
	// Port is the port of Exhibitor's REST API.
	Port int
	// PollInterval is the time between refreshes; zero means 300 s. If no host responds, the current list is kept.
	PollInterval time.Duration
}

const (
	exhibitorPath     = "/exhibitor/v1/cluster/list"
	exhibitorInterval = 300 * time.Second
	exhibitorTimeout  = 3 * time.Second // per host
	exhibitorMaxBytes = 1 << 20         // of a response
)

func (e Exhibitor) normalize() (Exhibitor, error) {
	if len(e.Hosts) == 0 {
		return e, nil
	}
	if e.Port < 1 || e.Port > 65535 {
		return e, fmt.Errorf("the port of Exhibitor is %d: must be 1 to 65535", e.Port)
	}
	if e.PollInterval <= 0 {
		e.PollInterval = exhibitorInterval
	}
	return e, nil
}

// findServers queries the hosts in turn and returns the first list of servers, sorted.
func (e Exhibitor) findServers(ctx context.Context) ([]string, error) {
	var failures []error
	for _, host := range e.Hosts {
		servers, err := e.fetchServers(ctx, "http://"+net.JoinHostPort(host, strconv.Itoa(e.Port))+exhibitorPath)
		if err == nil {
			return servers, nil
		}
		failures = append(failures, err)
		if ctx.Err() != nil {
			break
		}
	}
	return nil, fmt.Errorf("exhibitor: no host returned the list of servers: %w", errors.Join(failures...))
}

func (e Exhibitor) fetchServers(ctx context.Context, url string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, exhibitorTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Close = true // the next request is minutes away
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", url, resp.Status)
	}
	var response struct {
		Servers []string `json:"servers"`
		Port    int      `json:"port"`
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, exhibitorMaxBytes)).Decode(&response); err != nil {
		return nil, fmt.Errorf("cannot decode the server list from Exhibitor at %s: %w", url, err)
	}
	if len(response.Servers) == 0 || response.Port < 1 || response.Port > 65535 {
		return nil, fmt.Errorf("%s returned an invalid server list: %d servers, port %d", url, len(response.Servers), response.Port)
	}
	all, err := splitHosts(response.Servers, response.Port)
	slices.Sort(all)
	return all, err
}

// poll refreshes the Store's hosts until ctx is done.
func (e Exhibitor) poll(ctx context.Context, s *Store) {
	tick := time.NewTicker(e.PollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		found, err := e.findServers(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			s.config.Logger.WarnContext(ctx, "zookeeper: failed to refresh the server list from Exhibitor", "error", err)
		case !slices.Equal(found, s.Hosts()):
			s.config.Logger.InfoContext(ctx, "zookeeper: server list changed", "hosts", found)
			s.setHosts(found)
		}
	}
}
