//go:build linux

package embeddeddcs

import (
	"context"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
	"github.com/pgregent/pgregent/internal/wire/guardclient"
)

// movingMachine implements ops.MovingMachine.
type movingMachine struct {
	path       string // of the member's configuration file
	next       []byte // its contents after the move
	isReplaced bool

	from, to            *Member // the member according to the previous and the new file
	source, destination *clusterConnection
	progress            admin.ProgressFunc
}

func (m *movingMachine) close() {
	m.source.close()
	m.destination.close()
}

func (m *movingMachine) WithNewEtcd(ctx context.Context, f func() error) error {
	e := *m.to.etcd
	return embedded.WithNewEtcd(ctx, e, func() error {
		// The member must be able to write with its own certificate, which etcd admits shortly after its start.
		err := ops.Retry(ctx, ops.SystemHost{}, ops.EtcdRestartTimeout, func() error {
			if err := embedded.CheckQuorum(ctx, e, embedded.Endpoints(e)); err != nil {
				return err
			}
			_, err := ops.Read(ctx, m.destination)
			return err
		})
		if err != nil {
			return withEtcdLogHint(e, fmt.Errorf("start the embedded etcd: %w", err))
		}
		return f()
	})
}

func (m *movingMachine) JoinEtcd(ctx context.Context) error {
	e := *m.to.etcd
	// The name is in use if an earlier attempt has got as far as starting etcd.
	if err := embedded.AdmitSelf(ctx, e, m.to.pkiDir(), embedded.Endpoints(e)); err != nil && !errors.Is(err, embedded.ErrNameInUse) {
		return err
	}
	members, err := embedded.ListMembers(ctx, e)
	if err != nil {
		return err
	}
	_, err = embedded.PrepareRejoin(e, members.Voters().ClientURLs())
	return err
}

func (m *movingMachine) IsConfigReplaced() bool { return m.isReplaced }

func (m *movingMachine) ReplaceConfig() error {
	previous := m.path + previousConfigSuffix
	if err := fileowner.ReplaceWithBackup(m.path, previous, m.next); err != nil {
		return err
	}
	m.to.reportProgress(m.progress, "Replaced %s; the previous file is %s", m.path, previous)
	return nil
}

func (m *movingMachine) DetachAgent(ctx context.Context) error {
	_, err := guardclient.DetachAgent(ctx, m.from.file.StateDir())
	return err
}

func (m *movingMachine) LeaveEtcd(ctx context.Context) error {
	e := *m.from.etcd
	return fileowner.RunAsOwner(e.DataDir, func() error {
		if err := embedded.StopServer(ctx, e); err != nil {
			return err
		}
		_, err := embedded.MoveDataAside(e)
		return errors.Join(err, embedded.SaveKnownMembers(e, nil))
	})
}

// embeddedDestination is the connection to the embedded DCS to which a member moves. The member is admitted to it only
// once the move has been checked, so the checks read it by the authority of the CA's key.
type embeddedDestination struct {
	*clusterConnection
	member *Member
}

// ReadSnapshot implements ops.Cluster.
func (d embeddedDestination) ReadSnapshot(ctx context.Context) (dcs.Snapshot, error) {
	if d.store != nil { // WithNewEtcd has connected as the member, and the process may no longer be root.
		return d.store.Read(ctx)
	}
	e := *d.member.etcd
	client, err := embedded.DialAsAdministrator(ctx, e, d.member.pkiDir(), embedded.Endpoints(e))
	if err != nil {
		return dcs.Snapshot{}, err
	}
	defer func() { _ = client.Close() }()
	return client.ReadKeys(ctx)
}
