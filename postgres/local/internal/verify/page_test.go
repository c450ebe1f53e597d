package verify

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPlaceholderLSNsAreNoEvidence(t *testing.T) {
	var r verificationRun
	r.result.Horizon = 1 << 24
	assert.False(t, r.mustBeOnDisk(0))
	assert.False(t, r.mustBeOnDisk(1))
	assert.True(t, r.mustBeOnDisk(r.result.Horizon))
	assert.False(t, r.mustBeOnDisk(r.result.Horizon+1))
}

func BenchmarkChecksum(b *testing.B) {
	var p page
	b.SetBytes(pageSize)
	for b.Loop() {
		p.checksum(0)
	}
}

// A real server produces a newer page that differs only in hints by a race, so these pages are constructed.
func TestOnlyLoggedChangesOutdateAPage(t *testing.T) {
	const length, tuple = 32, pageSize - 32
	order := binary.NativeEndian
	var old page
	order.PutUint32(old[4:], 100)
	order.PutUint16(old[12:], pageHeaderSize+linePointerSize)
	order.PutUint16(old[14:], tuple)
	order.PutUint16(old[16:], pageSize)
	order.PutUint32(old[pageHeaderSize:], length<<17|1<<15|tuple)
	for name, c := range map[string]struct {
		offset int
		logged bool
	}{
		"pd_flags":     {10, false},
		"pd_prune_xid": {20, false},
		"free space":   {4000, false},
		"command ID":   {tuple + 8, false},
		"infomask":     {tuple + 21, false},
		"pd_lower":     {12, true},
		"xmax":         {tuple + 4, true},
		"data":         {tuple + 28, true},
	} {
		newer := old
		order.PutUint32(newer[4:], 200)
		newer[c.offset] += 4
		assert.Equal(t, c.logged, old.isOutdatedBy(&newer), name)
		assert.False(t, newer.isOutdatedBy(&old), name)
	}
	assert.True(t, new(page).isOutdatedBy(&old))
	order.PutUint16(old[12:], pageHeaderSize)
	assert.False(t, new(page).isOutdatedBy(&old), "an empty page may be absent")
}
