package sqldump

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const extensionEntry = "-- Name: x; Type: EXTENSION; Schema: -; Owner: -\n"

func scan(text string) *scanner { return &scanner{r: bufio.NewReader(strings.NewReader(text))} }

func TestScannerFindsNoEntryInStatement(t *testing.T) {
	const inner = ";\n" + extensionEntry + "SELECT 1;\n"
	for _, sql := range []string{
		"SELECT 'it''s" + inner + "';", `SELECT "a""` + inner + `";`, "SELECT $_$ $$" + inner + "$$ $_$;", "SELECT $1, (" + inner + ");",
		"CREATE FUNCTION f()\n    BEGIN ATOMIC\n SELECT '\nEND;\n'" + inner + "END;",
	} {
		s := scan("-- Name: f; Type: FUNCTION; Schema: app; Owner: alice; Tablespace: t\n\n" + sql + "\nSELECT 2;\n")
		for _, want := range []string{sql, "SELECT 2;"} {
			got, err := s.next()
			require.NoError(t, err)
			require.Equal(t, statement{Name: Name{Schema: "app", Name: "f"}, kind: "FUNCTION", owner: "alice", sql: want}, got)
		}
		_, err := s.next()
		require.Equal(t, io.EOF, err)
	}
}

func TestScannerRefusesAmbiguousEntry(t *testing.T) {
	_, err := scan("-- Name: t; Type: TABLE; Schema: s; Type: CAST; Schema: -; Owner: alice\nSELECT 1;\n").next()
	require.ErrorContains(t, err, "ambiguous")
}

func TestScannerFindsUserConstants(t *testing.T) {
	for sql, want := range map[string]bool{
		`CREATE FUNCTION f(a app.d[] DEFAULT '{1}'::app.d[]);`:     true,
		`CREATE FUNCTION f(a "A".d[] DEFAULT '{1}'::"A".d[]);`:     true,
		`CREATE AGGREGATE a(int) (STYPE = app.d, INITCOND = '1');`: true,
		`CREATE FUNCTION f(a text DEFAULT 'a'::text);`:             false,
		`CREATE FUNCTION f() AS $$SELECT '{1}'::app.d[]$$;`:        false,
	} {
		s := scan("-- Name: f; Type: " + strings.Fields(sql)[1] + "; Schema: app; Owner: postgres\n" + sql +
			"\nALTER ROUTINE f OWNER TO postgres;\n")
		for range 2 {
			got, err := s.next()
			require.NoError(t, err)
			require.Equal(t, want, got.hasUserConstant, sql)
		}
	}
}

func TestCopyData(t *testing.T) {
	s := scan(extensionEntry + "\\.\nSELECT 1;\n")
	data, err := io.ReadAll(&copyData{r: s.r})
	require.NoError(t, err)
	require.Equal(t, extensionEntry, string(data))
	_, err = io.ReadAll(&copyData{r: s.r})
	require.Error(t, err, "the data is truncated")
}
