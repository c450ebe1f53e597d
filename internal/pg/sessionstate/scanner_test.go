package sessionstate

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var scannerCases = []struct {
	text, settings string
	obstacle       Obstacle
}{
	{text: `SET app.tenant = 1; set local "A.b" to 2; SET SESSION x . "y" = 3; RESET r.s`, settings: "a.b app.tenant r.s x.y"},
	{text: "-- update the tenant\nSET\napp.t = 1", settings: "app.t"},
	{text: `SELECT pg_catalog.set_config('a.b', $1, false), "set_config" (('c.d')::text, '', true), current_setting('e.f')`, settings: "a.b c.d e.f"},
	{text: `EXECUTE 'SELECT set_config(''a.b'', $1, false)'; EXECUTE format('SET c.d = %L', v); EXECUTE 'SET e.f TO ' || v`, settings: "a.b c.d e.f"},
	{text: `SELECT set_config(CAST('a.b' AS text), '', false)`, settings: "a.b"},
	{text: `SET app.größe = 1`, settings: "app.größe"},

	// These are common, and must not cost a session its move.
	{text: `EXECUTE format('UPDATE %I SET %I = $1', t, c); EXECUTE 'UPDATE ' || t || ' SET ' || c || ' = 1'`},
	{text: "UPDATE t\nSET -- the price\n p = 1"},
	{text: `EXECUTE format('SET ROLE %I', r); EXECUTE 'SET search_path TO ' || s; EXECUTE 'SET LOCAL ROLE ' || r; SET NAMES 'UTF8'`},
	{text: `INSERT INTO notes VALUES ('all set -- thanks', 'set', 'load', 'see set_config and setseed', 'a language platform' || x)`},
	{text: `UPDATE plants SET seed = 1; SELECT set_config('search_path', '', false)`},

	{text: `SELECT set_config(n, '', false)`, obstacle: ComputedSetting},
	{text: `SELECT set_config('a.' || n, '', false)`, obstacle: ComputedSetting},
	{text: `SELECT set_config('a.b'::text || n, '', false)`, obstacle: ComputedSetting},
	{text: `SELECT set_config($1 || 'x', '', false)`, obstacle: ComputedSetting},
	{text: `SELECT set_config /* */ ('a.b', '', false)`, obstacle: ComputedSetting},
	{text: `SELECT set_config` + strings.Repeat(" ", 2000) + `('a.b', '', false)`, obstacle: ComputedSetting},
	{text: `EXECUTE 'SET ' || n || ' = 1'`, obstacle: ComputedSetting},
	{text: `EXECUTE 'SET' || ' a.b = 1'`, obstacle: ComputedSetting},
	{text: `EXECUTE $q$SET app.$q$ || n`, settings: "app.$q$", obstacle: ComputedSetting},
	{text: `IF op = 'UPDATE' THEN EXECUTE format('SET LOCAL %1$I.%2$I = 1', a, b)`, obstacle: ComputedSetting},
	{text: `q := concat('SET app.', n, ' = 1')`, obstacle: ComputedSetting},
	{text: `EXECUTE concat_ws(' ', 'SET', n, '= 1')`, obstacle: ComputedSetting},
	{text: `SELECT set_config(('a.b') || n, '', false)`, obstacle: ComputedSetting},
	{text: `SET /* tenant */ a.b = 1`, obstacle: ComputedSetting},
	{text: `SET a /* tenant */ . b = 1`, obstacle: ComputedSetting},
	{text: `SET U&"a.b" = 1`, obstacle: ComputedSetting},
	{text: "SET" + strings.Repeat(" ", 2000) + "a.b = 1", obstacle: ComputedSetting},
	{text: "SET a.\xe4 = 1", obstacle: ComputedSetting},
	{text: `SET seed = 0.5`, obstacle: RandomSeed},
	{text: `BEGIN LOAD 'auto_explain'; END`, obstacle: Library},
	{text: `SELECT pg_replication_origin_session_setup('a')`, obstacle: Replication},
}

// scanInParts scans text in parts whose lengths size returns.
func scanInParts(t testing.TB, text string, size func() int) (e Evidence, s Scanner) {
	for isLast := false; !isLast; {
		n := min(size(), len(text))
		isLast = n == len(text)
		s.Scan(&e, []byte(text[:n]), isLast)
		require.LessOrEqual(t, len(s.rest), 2*lookahead)
		text = text[n:]
	}
	return e, s
}

func TestScanner(t *testing.T) {
	for _, c := range scannerCases {
		e, _ := scanInParts(t, c.text, func() int { return len(c.text) })
		require.Equal(t, c.obstacle, e.Obstacle, c.text)
		require.Equal(t, c.settings, strings.Join(slices.Sorted(maps.Keys(e.settings)), " "), c.text)
	}
	_, s := scanInParts(t, "SELECT set_config($2::VARCHAR, $1, true)", func() int { return 100 })
	require.Equal(t, []int{2}, s.NameParameters)
}

func TestNamesAreBounded(t *testing.T) {
	var fromText, fromValues Evidence
	for i := range 2 * maxSettings {
		text := fmt.Appendf(nil, "SET app.n%d = 1", i)
		new(Scanner).Scan(&fromText, text, true)
		fromValues.NoteValue(text)
	}
	require.Len(t, fromText.settings, maxSettings)
	require.Equal(t, ComputedSetting, fromText.Obstacle)
	require.Empty(t, fromValues.Obstacle, "data is never an obstacle")
}

func requireIndependentOfParts(t testing.TB, text string, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	whole, wholeScanner := scanInParts(t, text, func() int { return len(text) })
	parts, partsScanner := scanInParts(t, text, func() int { return 1 + random.IntN(1<<random.IntN(12)) })
	require.Equal(t, whole, parts)
	require.Equal(t, wholeScanner, partsScanner)
}

func TestEvidenceIsIndependentOfParts(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 1))
		var text strings.Builder
		for range 1 + random.IntN(8) {
			text.WriteString(strings.Repeat([]string{" ", "x", "f(1), "}[random.IntN(3)], random.IntN(1500)))
			text.WriteString(";" + scannerCases[random.IntN(len(scannerCases))].text)
		}
		requireIndependentOfParts(t, text.String(), seed)
	}
}

func FuzzScanner(f *testing.F) {
	for _, c := range scannerCases {
		f.Add(c.text, uint16(1000), uint64(1))
	}
	f.Fuzz(func(t *testing.T, text string, padding uint16, seed uint64) {
		requireIndependentOfParts(t, text+strings.Repeat(";", int(padding%2048))+text, seed)
	})
}
