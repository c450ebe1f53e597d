package settings

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
)

// UpdateDynamicConfig updates the config key by compare-and-swap and wakes the loop. Unless once is set, it retries
// after a conflict.
func (c *Config) UpdateDynamicConfig(ctx context.Context, once bool,
	change func(json.RawMessage) (json.RawMessage, error)) (json.RawMessage, error) {
	for {
		snap, err := c.store.Read(ctx)
		if err != nil {
			return nil, err
		}
		var current json.RawMessage
		cond := dcs.Cond{Key: cluster.KeyConfig, Version: dcs.Absent}
		if it, ok := snap.Item(cluster.KeyConfig); ok {
			current, cond.Version = bytes.Clone(it.Value), it.Version
		}
		next, err := change(current)
		if err != nil {
			return nil, err
		}
		if bytes.Equal(next, current) && current != nil {
			return next, nil
		}
		if err := validateConfigChange(current, next); err != nil {
			return nil, err
		}
		if err := checkChangeSupported(c.options.Capabilities, current, next); err != nil {
			return nil, err
		}
		author := cluster.EncodeConfigAuthor(api.Author(ctx), uint64(cond.Version), next)
		_, err = c.store.Commit(ctx, dcs.Txn{
			If:   []dcs.Cond{cond},
			Then: []dcs.Op{dcs.Put(cluster.KeyConfig, next), dcs.Put(cluster.KeyConfigAuthor, author)},
		})
		switch {
		case err == nil:
			c.inbox.WakeLoop()
			return next, nil
		case errors.Is(err, dcs.ErrConflict) && !once:
			continue
		case errors.Is(err, dcs.ErrUnknown):
			if snap, rerr := c.store.Read(ctx); rerr == nil {
				if it, ok := snap.Item(cluster.KeyConfig); ok && bytes.Equal(it.Value, next) {
					c.inbox.WakeLoop()
					return next, nil
				}
			}
		}
		return nil, err
	}
}

// validateConfigChange rejects a configuration change that introduces invalid values.
func validateConfigChange(current, next json.RawMessage) error {
	var before, after map[string]any
	if err := json.Unmarshal(next, &after); err != nil || after == nil {
		return errors.New("ha: the dynamic configuration must be a JSON object")
	}
	_ = json.Unmarshal(current, &before) // An unreadable configuration counts as empty.
	if faults := dynconfig.ValidateChange(before, after); len(faults) > 0 {
		return fmt.Errorf("ha: invalid dynamic configuration: %s", describeInvalid(faults))
	}
	return nil
}
