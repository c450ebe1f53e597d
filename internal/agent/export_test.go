package agent

import (
	"context"
	"io/fs"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
)

// SetWriteCopy replaces the function that writes the copy of the dynamic configuration. Call it before Run.
func (n *Node) SetWriteCopy(f func(ctx context.Context, path string, b []byte) error) {
	disk := n.deps.Disk.(diskAdapter)
	files := disk.disk.(dirDisk)
	files.writeCopy = f
	n.deps.Disk = diskAdapter{disk: files, host: disk.host}
}

// FenceOptions returns the options passed to the guard.
func (n *Node) FenceOptions() fence.Options { return n.cfg.Fence }

// WriteBeside is the default function for that.
var WriteBeside = writeBeside

// WantedSlots returns the slots that a member should have, and whether it needs hot_standby_feedback.
func WantedSlots(c cluster.Cluster, d cluster.Dynamic, name string, tags cluster.Tags,
	leads bool) (wanted map[string]postgres.DesiredSlot, faults []string, feedback bool) {
	o := newSlotOwner(c, d, name, tags, leads)
	wanted, faults = o.slots()
	return wanted, faults, o.feedback()
}

// hung is a disk on which event writes block.
type hung struct {
	Disk
	end <-chan struct{} // closed when the test ends
}

func (h hung) Save(ctx context.Context, name string, b []byte) error {
	if isEvents(name) {
		<-h.end
		return fs.ErrClosed
	}
	return h.Disk.Save(ctx, name, b)
}

// HangEvents makes event writes block until end is closed. Call it before Run.
func (n *Node) HangEvents(end <-chan struct{}) {
	disk := n.deps.Disk.(diskAdapter)
	n.deps.Disk = diskAdapter{disk: hung{disk.disk, end}, host: disk.host}
}

// hungDisk blocks reads until end is closed.
type hungDisk struct {
	Disk
	end <-chan struct{}
}

func (d hungDisk) Load(name string) ([]byte, error) {
	<-d.end
	return d.Disk.Load(name)
}

// HangPast makes reads of older events block until end is closed.
func (n *Node) HangPast(end <-chan struct{}) {
	n.host.Do(func() {
		j := &n.eventLog.journal
		j.disk, j.head.File, j.lines = hungDisk{j.disk, end}, 9, nil
	})
}

// Recollects reports whether the node has cached the members' events.
func (n *Node) Recollects() (yes bool) {
	n.host.Do(func() { yes = n.eventCache.Last.outages != nil && n.overviewCache.made })
	return yes
}
