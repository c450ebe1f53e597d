package agent

import (
	"context"
	"io/fs"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
)

// SetWriteCopy replaces what writes the copy of the dynamic configuration; before Run.
func (n *Node) SetWriteCopy(f func(ctx context.Context, path string, b []byte) error) {
	disk := n.deps.Disk.(diskAdapter)
	files := disk.disk.(dirDisk)
	files.writeCopy = f
	n.deps.Disk = diskAdapter{files, disk.host}
}

// FenceOptions are what the guard is told.
func (n *Node) FenceOptions() fence.Options { return n.cfg.Fence }

// WriteBeside is what writes it.
var WriteBeside = writeBeside

// WantedSlots are the slots that a member should have, and whether it has to tell its upstream which rows are needed.
func WantedSlots(c cluster.Cluster, d cluster.Dynamic, name string, tags cluster.Tags,
	leads bool) (wanted map[string]postgres.SlotWish, faults []string, feedback bool) {
	o := newSlotOwner(c, d, name, tags, leads)
	wanted, faults = o.slots()
	return wanted, faults, o.feedback()
}

// hung is a disk that never returns from writing events.
type hung struct {
	Disk
	end <-chan struct{} // of the test
}

func (h hung) Save(ctx context.Context, name string, b []byte) error {
	if isEvents(name) {
		<-h.end
		return fs.ErrClosed
	}
	return h.Disk.Save(ctx, name, b)
}

// HangEvents has the disk never return from writing events, until end is closed; before Run.
func (n *Node) HangEvents(end <-chan struct{}) {
	disk := n.deps.Disk.(diskAdapter)
	n.deps.Disk = diskAdapter{hung{disk.disk, end}, disk.host}
}

// hungDisk answers no question for what it holds until a channel is closed.
type hungDisk struct {
	Disk
	end <-chan struct{}
}

func (d hungDisk) Load(name string) ([]byte, error) {
	<-d.end
	return d.Disk.Load(name)
}

// HangPast has the disk hang from which older events are read.
func (n *Node) HangPast(end <-chan struct{}) {
	n.host.Do(func() {
		j := &n.eventLog.journal
		j.disk, j.head.File, j.lines = hungDisk{j.disk, end}, 9, nil
	})
}

// Recollects reports whether the node keeps what members have told for those who look.
func (n *Node) Recollects() (yes bool) {
	n.host.Do(func() { yes = n.eventCache.Last.outages != nil && n.overviewCache.made })
	return yes
}
