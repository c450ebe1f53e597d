package ctl

import (
	"encoding/json"
	"strconv"
)

// Object identifiers of types, which never change (PostgreSQL's pg_type.dat). pgx has them, too, in a package that
// makes the daemon a megabyte larger.
const (
	oidBool, oidInt8, oidInt2, oidInt4 = 16, 20, 21, 23
	oidOID, oidFloat4, oidFloat8       = 26, 700, 701
)

// value is a field in text form, as the types make it: numbers and booleans are no texts in JSON and YAML.
func value(v []byte, oid uint32) any {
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
