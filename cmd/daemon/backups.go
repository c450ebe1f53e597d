package daemon

import (
	"cmp"
	"net"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/postgres/backup/pgbackrest"
)

// newBackupTool returns the member's pgBackRest, which need not be installed until backups are enabled.
func (d *daemon) newBackupTool() *pgbackrest.Tool {
	paths := d.postgres.Paths()
	return pgbackrest.New(pgbackrest.Config{
		Dir:        filepath.Join(paths.StateDir, "pgbackrest"),
		DataDir:    paths.DataDir,
		ConnParams: d.postgres.SuperuserConnParams,
		Standby:    d.standbyBackupConfig(),
		Log:        d.log,
	})
}

// standbyBackupConfig puts pgBackRest's server on the addresses of the REST API. It returns nil without the cluster's own CA,
// because other certificates do not tell members from clients.
func (d *daemon) standbyBackupConfig() *pgbackrest.StandbyConfig {
	dir := pki.Dir(d.config.PKI.Dir)
	if dir == "" {
		return nil
	}
	// The configuration has been validated.
	host, _, _ := net.SplitHostPort(d.config.RestAPI.ConnectAddress)
	listenHost, _, _ := net.SplitHostPort(d.config.RestAPI.Listen)
	if listenHost == "*" {
		listenHost = ""
	}
	return &pgbackrest.StandbyConfig{
		CAFile:     dir.CACertPath(),
		CertFile:   dir.CertPath(),
		KeyFile:    dir.KeyPath(),
		CommonName: pki.MemberCommonName,
		Host:       host,
		ListenHost: cmp.Or(listenHost, "0.0.0.0"),
	}
}
