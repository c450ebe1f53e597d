package datadir

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
)

// BootstrapSuperuser returns the name of the role that initdb has created, which cannot be dropped. It reads pg_authid from disk,
// and so needs no login. The result is only a hint, because it can be a former name. It is "" if the files cannot be read.
func (d *Dir) BootstrapSuperuser() string {
	const pgAuthID, bootstrapSuperuserID, nameLength = 1260, 10, 64
	order := binary.NativeEndian
	// The file has a header of 8 bytes, and then pairs of an OID and a filenode.
	relationMap, _ := os.ReadFile(d.Join("global", "pg_filenode.map"))
	var roles []byte
	for pair := range slices.Chunk(relationMap, 8) {
		if len(pair) == 8 && order.Uint32(pair) == pgAuthID {
			roles, _ = os.ReadFile(d.Join("global", fmt.Sprint(order.Uint32(pair[4:]))))
			break
		}
	}
	// The data of a row is aligned, and begins with oid, rolname, which is padded with zeros, and rolsuper.
	for row := roles; len(row) > 4+nameLength; row = row[4:] {
		if order.Uint32(row) != bootstrapSuperuserID || row[4+nameLength] != 1 {
			continue
		}
		if name := bytes.TrimRight(row[4:4+nameLength], "\x00"); len(name) > 0 && !bytes.Contains(name, []byte{0}) {
			return string(name)
		}
	}
	return ""
}
