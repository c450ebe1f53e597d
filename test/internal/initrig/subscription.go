package initrig

import "fmt"

// Subscribe starts another cluster that publishes the table t, and subscribes c to it. It returns the publisher.
func (c *Cluster) Subscribe(options string) *Member {
	other := New(c.T)
	other.BinDir = c.BinDir
	publisher := other.Init("publisher", "--set", "postgresql.parameters.wal_level=logical")
	other.Exec("CREATE ROLE subscriber LOGIN REPLICATION PASSWORD 'secret'; CREATE TABLE t (i int PRIMARY KEY); " +
		"GRANT SELECT ON t TO subscriber; CREATE PUBLICATION p FOR TABLE t")
	c.Exec("CREATE TABLE t (i int PRIMARY KEY)")
	c.Exec(fmt.Sprintf("CREATE SUBSCRIPTION orders CONNECTION 'host=%s port=%d dbname=postgres user=subscriber password=secret' "+
		"PUBLICATION p WITH (copy_data = false%s)", publisher.Host, publisher.PGPort, options))
	return publisher
}
