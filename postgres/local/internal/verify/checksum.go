package verify

import "encoding/binary"

// PostgreSQL's page checksum treats a page as rows of 32 words, and hashes each column with a variant of FNV-1a.
const (
	checksumOffset = 8 // of pd_checksum
	columns        = 32
	rowSize        = 4 * columns
)

// columnSeeds holds the initial hash of each column. The values are part of the on-disk format.
var columnSeeds = [columns]uint32{
	0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
	0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
	0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
	0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
}

func mixChecksum(x uint32) uint32 { return x*16777619 ^ x>>17 }

// checksum computes the value that pd_checksum must have if the page is the given block of its relation.
func (p *page) checksum(block uint32) int {
	// The stored checksum counts as zero. A word enters the hash by XOR, so adding it to the seed cancels it.
	seeds := columnSeeds
	seeds[checksumOffset/4] ^= binary.NativeEndian.Uint32([]byte{p[checksumOffset], p[checksumOffset+1], 0, 0})
	sum := block
	// Four columns at a time stay in registers, and their multiplications overlap.
	for column := 0; column < columns; column += 4 {
		a := seeds[column]
		b := seeds[column+1]
		c := seeds[column+2]
		d := seeds[column+3]
		for at := uint(4 * column); at <= pageSize-16; at += rowSize {
			words := (*[16]byte)(p[at : at+16])
			a = mixChecksum(a ^ binary.NativeEndian.Uint32(words[0:]))
			b = mixChecksum(b ^ binary.NativeEndian.Uint32(words[4:]))
			c = mixChecksum(c ^ binary.NativeEndian.Uint32(words[8:]))
			d = mixChecksum(d ^ binary.NativeEndian.Uint32(words[12:]))
		}
		sum ^= mixChecksum(mixChecksum(a)) ^ mixChecksum(mixChecksum(b)) ^ mixChecksum(mixChecksum(c)) ^ mixChecksum(mixChecksum(d))
	}
	return int(sum%65535 + 1)
}
