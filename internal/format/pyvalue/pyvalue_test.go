package pyvalue

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnits(t *testing.T) {
	for s, want := range map[string]int64{"0": 0, "10": 10, " 1MB ": 1 << 20, "0x400": 1024, "1.5MB": 3 << 19,
		"4097.5kB": 4195840, "-5": -5, "1TB": 1 << 40, "1 GB": 1 << 30, "010": 8, "1e3": 1000} {
		got, ok := ParseBytes(s)
		require.True(t, ok, s)
		require.Equal(t, want, got, s)
	}
	for _, s := range []string{"", "x", "1mb", "MB", "1 year", "0x", "_1", "1_0", "nan", "inf", "1.", "0b11", "0o17"} {
		_, ok := ParseBytes(s)
		require.False(t, ok, s)
	}
	for s, want := range map[string]int64{"30": 30, "2min": 120, "1000 ms": 1, "1h": 3600, "1d": 86400, "2.5": 2,
		"1.5min": 90} {
		got, ok := ParseSeconds(s)
		require.True(t, ok, s)
		require.Equal(t, want, got, s)
	}
}

func TestFloats(t *testing.T) {
	for in, want := range map[float64]int64{math.Inf(1): math.MaxInt64, math.Inf(-1): math.MinInt64, math.NaN(): 0,
		2.5: 2, 3.5: 4} {
		require.Equal(t, want, roundInt(in), "%v", in)
	}
	require.Equal(t, "nan inf -inf", Str(math.NaN())+" "+Str(math.Inf(1))+" "+Str(math.Inf(-1)))
}
