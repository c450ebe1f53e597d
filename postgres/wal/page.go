package wal

// PageSize is the size of a WAL page in bytes in every supported build of PostgreSQL.
const PageSize = 8192

// IsRecordEnd reports whether a write, flush or receive position is certainly the end of a record. PostgreSQL flushes
// and sends WAL up to the end of a record or up to a page boundary, and a page boundary can lie inside a record.
func (l LSN) IsRecordEnd() bool { return l%PageSize != 0 }
