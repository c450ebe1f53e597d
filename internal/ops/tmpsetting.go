package ops

import (
	"context"
	"maps"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
)

// writeSetting sets one top-level setting, provided that the configuration is still as in s. The operations in more are
// part of the same transaction.
func writeSetting(ctx context.Context, c Cluster, s State, author, name string, value any, more ...dcs.Op) error {
	raw := map[string]any{}
	maps.Copy(raw, s.Config.Raw)
	raw[name] = value
	encoded := cluster.EncodeConfig(raw)
	return c.Commit(ctx, dcs.Txn{
		If: []dcs.Cond{{Key: cluster.KeyConfig, Version: dcs.Version(s.Config.Version)}},
		Then: append([]dcs.Op{dcs.Put(cluster.KeyConfig, encoded),
			dcs.Put(cluster.KeyConfigAuthor, cluster.EncodeConfigAuthor(author, s.Config.Version, encoded))}, more...),
	})
}
