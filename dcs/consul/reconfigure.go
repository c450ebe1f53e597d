package consul

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// reconfigureTimeout limits the test connection of Reconfigure.
const reconfigureTimeout = 3 * time.Second

// Reconfigure applies a new token and new certificates without interrupting sessions and watches. It tests them first,
// and changes nothing if it returns an error. Addresses and datacenter cannot be changed, because a different cluster
// could not be detected.
func (s *Store) Reconfigure(ctx context.Context, config Config) error {
	config.Prefix, config.Timeout, config.Logger = s.config.Prefix, s.config.Timeout, s.config.Logger
	config, err := config.normalize()
	if err != nil {
		return fmt.Errorf("consul: %w", err)
	}
	if !slices.Equal(config.Addresses, s.config.Addresses) || config.Datacenter != s.config.Datacenter {
		return errors.New("consul: addresses and datacenter cannot be changed without a restart")
	}
	probe, err := newStore(config)
	if err != nil {
		return fmt.Errorf("consul: %w", err)
	}
	defer func() { _ = probe.Close() }()
	ctx, cancel := context.WithTimeout(ctx, reconfigureTimeout)
	defer cancel()
	if _, err := probe.Read(ctx); err != nil {
		return fmt.Errorf("consul: cannot connect to %s with the new settings: %w", strings.Join(config.Addresses, ", "), err)
	}
	return s.pool.applyCredentials(config)
}
