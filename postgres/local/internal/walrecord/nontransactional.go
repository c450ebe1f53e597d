package walrecord

// The header of a record's reference to a block (xlogrecord.h).
const (
	blockHasImage = 0x10 // BKPBLOCK_HAS_IMAGE
	imageHasHole  = 0x01 // BKPIMAGE_HAS_HOLE

	imageCompressed   = 0x1C // any of BKPIMAGE_COMPRESS_
	imageCompressed14 = 0x02 // BKPIMAGE_IS_COMPRESSED of version 14
)

// globalTablespace is the OID of pg_global, which holds the shared catalogs.
const globalTablespace = 1664

// TakesEffectBeforeCommit reports whether the record changes a database, a tablespace or a sequence in a way that remains if
// its transaction never commits.
func (r Record) TakesEffectBeforeCommit(major int) bool {
	switch r.content[managerOffset] {
	case managerDatabase:
		// ALTER DATABASE SET TABLESPACE removes the old directory after its commit, in a record without a transaction ID.
		isDrop := r.is(managerDatabase, databaseDrop) || major < 15 && r.is(managerDatabase, databaseDrop14)
		return !isDrop || order.Uint32(r.content[xidOffset:]) != 0
	case managerTablespace, managerSequence:
		return true
	}
	return r.MayInvalidateDatabase(major)
}

// MayInvalidateDatabase reports whether the record updates pg_database in place, which happens to no other shared catalog.
// DROP DATABASE begins by marking the database as invalid in this way, and VACUUM advances datfrozenxid. The two are not told
// apart, because the row may be inside a compressed page image.
func (r Record) MayInvalidateDatabase(major int) bool {
	if !r.is(managerHeap, heapInPlace) {
		return false
	}
	f := fields(r.content[headerSize:])
	f.skip(1) // the number of the reference
	hasImage := f.byte()&blockHasImage != 0
	f.skip(2) // the length of the data
	if hasImage {
		compressed := byte(imageCompressed)
		if major < 15 {
			compressed = imageCompressed14
		}
		f.skip(4) // the length of the image, and the offset of its hole
		if info := f.byte(); info&imageHasHole != 0 && info&compressed != 0 {
			f.skip(2) // the length of the hole
		}
	}
	return f.uint32() == globalTablespace
}
