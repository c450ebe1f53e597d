package wal

import (
	"encoding/json"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLSN(t *testing.T) {
	for text, want := range map[string]LSN{"0/0": 0, "0/5000": 0x5000, "16/B374D848": 0x16B374D848,
		"FFFFFFFF/FFFFFFFF": ^LSN(0), "a/b": 0xA0000000B} {
		got, err := ParseLSN(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got)
	}
	for _, bad := range []string{"", "/", "0", "0/", "/0", "0/0/0", "0x1/0", "-1/0", "+1/0", "123456789/0", " 0/0",
		"0/0 ", "G/0"} {
		_, err := ParseLSN(bad)
		require.Error(t, err, bad)
	}
	require.Equal(t, "16/B374D848", LSN(0x16B374D848).String())
}

func TestPosition(t *testing.T) {
	p := Position{2, 0x5000}
	require.Equal(t, "2@0/5000", p.String())
	b, err := json.Marshal(p)
	require.NoError(t, err)
	require.JSONEq(t, `{"timeline":2,"lsn":"0/5000"}`, string(b))
	var got Position
	require.NoError(t, json.Unmarshal(b, &got))
	require.Equal(t, p, got)
	for _, bad := range []string{`{"lsn":"5000"}`, `{"lsn":5000}`, `{"timeline":-1}`, `{"timeline":4294967296}`} {
		require.Error(t, json.Unmarshal([]byte(bad), &got), bad)
	}

	ascending := []Position{{}, {1, 1}, {1, 9}, {2, 1}, {2, 2}}
	for i, p := range ascending {
		for j, q := range ascending {
			want := 0
			if i < j {
				want = -1
			} else if i > j {
				want = 1
			}
			require.Equal(t, want, p.Compare(q), "%v and %v", p, q)
		}
	}
}

func TestTimeline(t *testing.T) {
	tl, err := ParseTimeline("4294967295")
	require.NoError(t, err)
	require.EqualValues(t, math.MaxUint32, tl)
	for _, bad := range []string{"", "0", "-1", "+1", "4294967296", "1.0", "A", " 1"} {
		_, err := ParseTimeline(bad)
		require.Error(t, err, bad)
	}
}

func FuzzLSN(f *testing.F) {
	f.Add("16/B374D848")
	f.Fuzz(func(t *testing.T, s string) {
		l, err := ParseLSN(s)
		if err != nil {
			return
		}
		again, err := ParseLSN(l.String())
		require.NoError(t, err)
		require.Equal(t, l, again)
	})
}

const history = `1	0/3000158	no recovery target specified

# a comment
2	0/5000000	before 2026-11-22 19:58:48
`

func TestHistory(t *testing.T) {
	h, err := ParseHistory(3, []byte(history))
	require.NoError(t, err)
	require.Equal(t, History{Tip: 3, Switches: []Switch{{1, 0x3000158, "no recovery target specified", ""},
		{2, 0x5000000, "before 2026-11-22 19:58:48", ""}}, Restored: 3}, h)
	again, err := ParseHistory(3, []byte(h.String()))
	require.NoError(t, err)
	require.Equal(t, h, again)

	require.True(t, h.Contains(Position{1, 0x3000158}))
	require.False(t, h.Contains(Position{1, 0x3000159}))
	require.True(t, h.Contains(Position{3, 1 << 60}))
	require.False(t, h.Contains(Position{4, 1}))
	begin, ok := h.StartLSN(2)
	require.True(t, ok)
	require.EqualValues(t, 0x3000158, begin)

	_, err = ParseHistory(0, nil)
	require.Error(t, err, "timeline 0")
	_, ok = h.StartLSN(4)
	require.False(t, ok)
	require.True(t, h.Known())
	require.False(t, History{}.Known())
	for _, bad := range []string{"x\t0/1\n", "1\n", "1\tzz\n", "3\t0/1\n", "2\t0/2\n1\t0/3\n", "0\t0/1\n"} {
		_, err := ParseHistory(3, []byte(bad))
		require.Error(t, err, bad)
	}
}

// TestRestoredHistory uses the files that PostgreSQL writes when recovery stops before a timeline switch in its target
// history.
func TestRestoredHistory(t *testing.T) {
	const plain = "no recovery target specified"
	for _, c := range []struct {
		file string
		want History
	}{
		{"1\t0/50000A0\t" + plain + "\n\n2\t0/3003460\tat restore point \"here\"\n",
			History{Tip: 9, Switches: []Switch{{1, 0x3003460, `at restore point "here"`, ""}}, Restored: 9}},
		{"1\t0/500\t" + plain + "\n2\t0/900\t" + plain + "\n3\t0/400\t" + plain + "\n",
			History{Tip: 9, Switches: []Switch{{1, 0x400, "restored to before an earlier change of timeline", ""}},
				Restored: 9}},
		{"1\t0/500\t" + plain + "\n2\t0/900\t" + plain + "\n3\t0/700\tbefore 2026-12-18 21:00:00+00\n6\t0/800\t" +
			plain + "\n",
			History{Tip: 9, Switches: []Switch{{1, 0x500, plain, ""}, {2, 0x700, "before 2026-12-18 21:00:00+00", ""},
				{6, 0x800, plain, ""}}, Restored: 6}},
		{"1\t0/500\t" + plain + "\n2\t0/500\t" + plain + "\n", // two promotions without a record between them
			History{Tip: 9, Switches: []Switch{{1, 0x500, plain, ""}, {2, 0x500, plain, ""}}}},
	} {
		h, err := ParseHistory(9, []byte(c.file))
		require.NoError(t, err, c.file)
		require.Equal(t, c.want, h, c.file)
	}
	h, err := ParseHistory(4, []byte("1\t0/500\t"+plain+"\n2\t0/900\t"+plain+"\n3\t0/400\t"+plain+"\n"))
	require.NoError(t, err)
	for p, want := range map[Position]bool{{1, 0x400}: true, {1, 0x450}: false, {2, 0x600}: false, {3, 0x900}: false,
		{4, 0x900}: true} {
		require.Equal(t, want, h.Contains(p), p.String())
	}
}

func FuzzHistory(f *testing.F) {
	f.Add([]byte(history))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := ParseHistory(9, b)
		if err != nil {
			return
		}
		again, err := ParseHistory(9, []byte(h.String()))
		require.NoError(t, err)
		require.Equal(t, h, again)
		for _, s := range h.Switches {
			require.True(t, h.Contains(Position{s.Timeline, s.LSN}))
			require.False(t, s.LSN < ^LSN(0) && h.Contains(Position{s.Timeline, s.LSN + 1}))
		}
	})
}

func TestFork(t *testing.T) {
	local := History{Tip: 2, Switches: []Switch{{1, 100, "", ""}}}
	remote := History{Tip: 3, Switches: []Switch{{1, 100, "", ""}, {2, 200, "", ""}}}
	for _, c := range []struct {
		end, want Position
	}{
		{Position{2, 150}, Position{2, 150}}, // no divergence
		{Position{2, 250}, Position{2, 200}}, // the other history switched earlier
		{Position{1, 90}, Position{1, 90}},
	} {
		got, ok := local.ForkPoint(remote, c.end)
		require.True(t, ok)
		require.Equal(t, c.want, got)
	}
	other := History{Tip: 2, Switches: []Switch{{1, 80, "", ""}}}
	got, ok := local.ForkPoint(other, Position{2, 150})
	require.True(t, ok)
	require.Equal(t, Position{1, 80}, got, "the same timeline ID with a different switch point")
	_, ok = History{Tip: 7}.ForkPoint(remote, Position{7, 1})
	require.False(t, ok)
}

func TestSegments(t *testing.T) {
	require.Equal(t, "000000020000001600000001", Timeline(2).SegmentName(0x16_01000000, segmentSize))
	require.Equal(t, "000000020000001600000000", Timeline(2).SegmentName(0x16_01000000, 1<<30))
	for _, size := range []uint64{0, 1, 1<<20 + 1, 1 << 31, 1 << 40} {
		require.Empty(t, Timeline(2).SegmentName(1, size))
		_, _, err := ParseSegmentName("000000020000001600000001", size)
		require.ErrorContains(t, err, "segment size")
	}
	tl, start, err := ParseSegmentName("0000000200000016000000FF", segmentSize)
	require.NoError(t, err)
	require.EqualValues(t, 2, tl)
	require.EqualValues(t, 0x16_FF000000, start)
	for _, bad := range []string{"", "0000000200000016000000F", "0000000200000016000001FF", "00000002.history",
		"0000000200000016000000FG",
		"0000000200000016000000ff", "000000000000001600000001", "000000020000001600000001.partial"} {
		_, _, err := ParseSegmentName(bad, segmentSize)
		require.Error(t, err, bad)
	}
	tl, ok := ParseHistoryFileName(Timeline(10).HistoryFileName())
	require.True(t, ok)
	require.EqualValues(t, 10, tl)
	require.Equal(t, "0000000A.history", Timeline(10).HistoryFileName())
	for _, bad := range []string{"", ".history", "0000000a.history", "00000000.history", "0000000A.history.tmp",
		"00000000A.history", "+000000A.history"} {
		_, ok := ParseHistoryFileName(bad)
		require.False(t, ok, bad)
	}
}

func FuzzSegmentNames(f *testing.F) {
	f.Add("000000020000001600000001", uint8(4))
	f.Add("0000000A.history", uint8(0))
	f.Fuzz(func(t *testing.T, name string, shift uint8) {
		size := uint64(1) << 20 << (shift % 12) // also two sizes that are too large
		if tl, start, err := ParseSegmentName(name, size); err == nil {
			require.Equal(t, name, tl.SegmentName(start, size))
			require.Equal(t, name, tl.SegmentName(start+LSN(size-1), size))
		}
		if tl, ok := ParseHistoryFileName(name); ok {
			require.Equal(t, name, tl.HistoryFileName())
		}
	})
}

const segmentSize = 16 << 20 // the default of initdb
