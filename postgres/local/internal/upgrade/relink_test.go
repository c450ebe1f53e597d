//go:build linux

package upgrade

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestExtractRefusesForeignPaths(t *testing.T) {
	for _, header := range []tar.Header{
		{Name: "../outside"},
		{Name: "/outside"},
		{Name: "base/../../outside"},
		{Name: "postgresql.auto.conf"},
		{Name: "pg_replslot/slot", Typeflag: tar.TypeDir},
		{Name: "pg_tblspc/9/outside"},
		{Name: "pg_tblspc/9/PG_15_1/5/2"},
		{Name: "pg_tblspc/8/PG_17_1", Typeflag: tar.TypeDir},
		{Name: "base", Typeflag: tar.TypeSymlink, Linkname: ".."},
		{Name: "base", Typeflag: tar.TypeLink, Linkname: "PG_VERSION"},
	} {
		l, _ := linkedStandby(t)
		require.NoError(t, discardNewCluster(l))
		var stream bytes.Buffer
		archive := tar.NewWriter(&stream)
		require.NoError(t, errors.Join(archive.WriteHeader(&header), archive.Close()))
		require.ErrorContains(t, extractNewCluster(t.Context(), tar.NewReader(&stream), l, 0o600), strconv.Quote(header.Name))
	}
}

func TestLinkRelations(t *testing.T) {
	l, _ := linkedStandby(t)
	writeFiles(t, l.data, "old", "base/5/1", "base/5/1.1", "base/5/1_vm", "base/5/1_fsm", "base/5/11")
	writeFiles(t, l.newDir(), "new", "base/6/PG_VERSION")
	for to, from := range map[string]string{
		"../1": "base/5/1", "pg_tblspc/9/PG_15_1/5/2": "base/5/1", "base/6/3": "postgresql.conf", "base/6/4": "base/5/12",
	} {
		require.Error(t, linkRelations(t.Context(), l, map[string]string{to: from}), to)
	}
	require.NoError(t, linkRelations(t.Context(), l, map[string]string{"base/6/2": "base/5/1"}))
	linked, err := fs.Glob(os.DirFS(filepath.Join(l.newDir(), "base/6")), "[0-9]*")
	require.NoError(t, err)
	require.Equal(t, []string{"2", "2.1", "2_fsm", "2_vm"}, linked)
}

func TestCheckStandby(t *testing.T) {
	at := wal.Position{Timeline: 2, LSN: 0x3000028}
	m := streamManifest{ID: "1", OldSystemID: "7", Result: feature.UpgradeResult{Checkpoint: at}}
	good := postgres.Control{SystemID: "7", State: postgres.ControlShutDownInRecovery, Checkpoint: at,
		MinRecovery: wal.Position{Timeline: 2, LSN: 0x30000A0}}
	require.NoError(t, m.checkStandbyMatches("1", datadir.Control{Control: good}))
	require.Error(t, m.checkStandbyMatches("2", datadir.Control{Control: good}))
	for name, change := range map[string]func(*postgres.Control){
		"another cluster":  func(c *postgres.Control) { c.SystemID = "8" },
		"checksums":        func(c *postgres.Control) { c.DataChecksums = true },
		"crashed":          func(c *postgres.Control) { c.State = postgres.ControlInArchiveRecovery },
		"behind":           func(c *postgres.Control) { c.Checkpoint.LSN = 0x2000028 },
		"ahead":            func(c *postgres.Control) { c.MinRecovery.LSN = 0x3000400 },
		"another timeline": func(c *postgres.Control) { c.MinRecovery.Timeline = 3 },
	} {
		c := good
		change(&c)
		require.ErrorIs(t, m.checkStandbyMatches("1", datadir.Control{Control: c}), feature.ErrNotAtCheckpoint, name)
	}
}
