package backups

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestExtendBranch(t *testing.T) {
	promote := func(parent wal.HistoryFile, entry string, tl wal.Timeline) wal.HistoryFile {
		return wal.HistoryFile{Timeline: tl, Content: parent.Content + wal.PromotionCommentLine(entry) + "\n" + entry + "\tpromoted\n"}
	}
	byHand := func(parent wal.HistoryFile, entry string, tl wal.Timeline) wal.HistoryFile {
		return wal.HistoryFile{Timeline: tl, Content: parent.Content + "\n" + entry + "\trestored\n"}
	}
	var first wal.HistoryFile
	own := promote(first, "1\t0/3000000", 2)
	next := promote(own, "2\t0/5000000", 3)
	stray := byHand(own, "2\t0/4000000", 4)
	for name, c := range map[string]struct{ later, want []wal.HistoryFile }{
		"nothing newer":           {},
		"a promotion":             {later: []wal.HistoryFile{next}, want: []wal.HistoryFile{next}},
		"a later stray":           {later: []wal.HistoryFile{next, stray}, want: []wal.HistoryFile{next}},
		"a promotion of a stray":  {later: []wal.HistoryFile{stray, promote(stray, "4\t0/6000000", 5)}},
		"a sibling of the branch": {later: []wal.HistoryFile{promote(first, "1\t0/2000000", 3)}},
		"garbage":                 {later: []wal.HistoryFile{promote(own, "2\tsoon", 3)}},
		"two promotions": {later: []wal.HistoryFile{next, stray, promote(next, "3\t0/6000000", 5)},
			want: []wal.HistoryFile{next, promote(next, "3\t0/6000000", 5)}},
		"a promotion that nobody followed": {later: []wal.HistoryFile{next, promote(own, "2\t0/5000100", 4)},
			want: []wal.HistoryFile{promote(own, "2\t0/5000100", 4)}},
	} {
		got := extendBranch(backup.Branch{HistoryFiles: []wal.HistoryFile{own}}, c.later)
		require.Equal(t, append([]wal.HistoryFile{own}, c.want...), got.HistoryFiles, name)
	}
	require.Equal(t, []wal.HistoryFile{own}, extendBranch(backup.Branch{}, []wal.HistoryFile{own, stray}).HistoryFiles)
}
