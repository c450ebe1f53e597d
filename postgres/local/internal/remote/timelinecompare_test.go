package remote

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/wal"
)

func TestRecordHeaderRange(t *testing.T) {
	const page, segment = 8192, 1 << 20
	for at, want := range map[wal.LSN][2]int{
		page - 24:    {page - 24, 24},
		page - 8:     {page, 24 + 16},
		page:         {page, 24 + 24},
		segment - 16: {segment, 40 + 8},
		segment:      {segment, 40 + 24},
	} {
		start, length := recordHeaderRange(at, segment)
		require.Equal(t, want, [2]int{int(start), length}, at)
	}
}
