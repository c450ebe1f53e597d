package ctl

import (
	"encoding/json"
	"strconv"
)

// Type OIDs from PostgreSQL's pg_type.dat, which never change. Importing them from pgx would add a megabyte to the
// binary.
const (
	oidBool, oidInt8, oidInt2, oidInt4 = 16, 20, 21, 23
	oidOID, oidFloat4, oidFloat8       = 26, 700, 701
)

// decodeQueryField converts a field from text format, so that numbers and booleans are not quoted in JSON and YAML.
func decodeQueryField(v []byte, oid uint32) any {
	if v == nil {
		return nil
	}
	switch oid {
	case oidBool:
		return string(v) == "t"
	case oidInt2, oidInt4, oidInt8, oidOID:
		if n, err := strconv.ParseInt(string(v), 10, 64); err == nil {
			return n
		}
	case oidFloat4, oidFloat8:
		if _, err := strconv.ParseFloat(string(v), 64); err == nil && json.Valid(v) {
			return json.Number(v)
		}
	}
	return string(v)
}
