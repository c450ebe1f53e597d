package walrecord

import (
	"slices"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Patch replaces a few bytes of the WAL, all on one page.
type Patch struct {
	At       wal.LSN
	Old, New []byte
}

// WithoutLocks returns the patches that make a record for which TakesLocks is true take none.
func (r Record) WithoutLocks() []Patch { return r.zeroData(0, 4) }

// WithoutLocation returns the patches that make a record with a TablespaceLocation create its tablespace inside the data
// directory. The server needs allow_in_place_tablespaces.
func (r Record) WithoutLocation() []Patch { return r.zeroData(4, 1) }

// zeroData returns the patches that clear n bytes of the main data and correct the checksum.
func (r Record) zeroData(offset, n int) []Patch {
	from := r.dataOffset() + offset
	changed := slices.Clone(r.content)
	clear(changed[from : from+n])
	order.PutUint32(changed[crcOffset:], checksum(changed))

	var patches []Patch
	for at, begin := r.Start, 0; begin < from+n; {
		pageEnd := at - at%datadir.PageSize + datadir.PageSize
		end := min(from+n, begin+int(pageEnd-at))
		patches = append(patches, Patch{At: at, Old: slices.Clone(r.content[begin:end]), New: changed[begin:end]})
		at, begin = pageEnd+datadir.HeaderSizeOfPage(pageEnd, r.segmentSize), end
	}
	return patches
}
