package page

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/rest"
)

// answers lists the questions of an on-call engineer and where the page answers them.
var answers = []struct{ question, where, answer string }{
	{"who leads, since when?", "#state", "pg-fra-1 leads and takes writes"},
	{"who leads, since when?", "#state", "for 2 days"},
	{"who led when it happened?", "#outage", "pg-fra-2 → pg-ams-1.database.internal.example.com"},
	{"when did it begin and end, how long could nobody write?", "#outage", "nobody could write for at most 6.4 s"},
	{"what was the cause?", "#outage", "the machine of pg-fra-2 answered nobody any more"},
	{"why did this node take over, not that one?", "#outage", "the only one that could lead: pg-fra-1 was being copied"},
	{"was anything lost, and what?", "#outage", "80 kB of WAL that only pg-fra-2 had; they are kept there in"},
	{"where did the time go?", "#outage", "wait-lease\n3.9 s"},
	{"what became of the old leader?", "#outage", "pg-fra-2 came back after 18 min, was rewound"},
	{"will it happen again, what should I do?", "#outage", "have commits wait for a standby (synchronous_mode: quorum)"},
	{"what if the present leader is lost now?", "#facts", "replaced by pg-fra-2 after about 1.5s"},
	{"what if the present leader is lost now?", "#members", "pg-fra-2 takes over after 1.5s at most, and no acknowledged"},
}

// outageButton returns the XPath of the button that selects the newest outage of a kind.
func outageButton(kind string) string { return `//td[contains(., "` + kind + `")]/../td/button` }

// TestIncidentDetails selects an incident and checks that the page answers every question about it.
func TestIncidentDetails(t *testing.T) {
	b := startBrowser(t)
	b.setViewport(1200, "light")
	b.open(healthy(time.Now()))
	b.screenshot("light", true)
	do(b, chromedp.Click(outageButton("Failover")))
	b.until(`document.querySelector('#o').textContent.startsWith('Failover')`)
	for _, a := range answers {
		text := js[string](b, `document.querySelector('`+a.where+`').innerText`)
		require.Contains(t, text, a.answer, a.question)
	}
	b.press("Zoom to it")
	b.screenshot("failover", true)
	require.Empty(t, b.consoleMessages())
}

// TestText checks that untrusted data is rendered as text, and that injected scripts would be blocked anyway.
func TestText(t *testing.T) {
	const evil = `<img src=x onerror="document.title='got in'"><script>alert(1)</script>`
	o := down(time.Now())
	o.Scope, o.Summary, o.Members[0].Name, o.Members[0].Problems = evil, evil, evil, []string{evil}
	o.Outages[0].Cause, o.Outages[0].Kind, o.Outages[0].Notes[0].Detail = evil, evil, evil
	o.Leaderships[0].Member = evil
	b := startBrowser(t)
	b.open(o)
	require.Equal(t, 1, js[int](b, `document.scripts.length`))
	require.Zero(t, js[int](b, `document.images.length`))
	require.GreaterOrEqual(t, strings.Count(b.text(), evil), 6)
	require.Empty(t, b.consoleMessages())

	js[any](b, `document.body.insertAdjacentHTML('beforeend', '<img src=data: onerror="document.title=1">')`)
	b.until(`document.images[0].complete`)
	b.until(`document.title.includes('no leader')`)
	require.Contains(t, strings.Join(b.consoleMessages(), "\n"), "Content Security Policy")
}

// TestKeyboard checks that the page is fully usable by keyboard and keeps the focus across updates.
func TestKeyboard(t *testing.T) {
	b := startBrowser(t)
	overview := healthy(time.Now())
	b.open(overview)
	focus := func() string { return js[string](b, `document.activeElement.innerText`) }
	to := func(part string) {
		for range 60 {
			do(b, chromedp.KeyEvent(kb.Tab))
			if strings.Contains(focus(), part) {
				require.NotEqual(t, "none", js[string](b, `getComputedStyle(document.activeElement).outlineStyle`), part)
				return
			}
		}
		t.Fatalf("no way to %q with the tabulator", part)
	}
	to("month")
	do(b, chromedp.KeyEvent(kb.Enter))
	b.until(`document.querySelectorAll('#list tr').length === 4`)
	require.Equal(t, "month", focus())
	failover := overview.Outages[1].Began.UnixMilli()
	to(js[string](b, fmt.Sprintf(`new Date(%d).getDate() + ' ' + new Date(%[1]d).toLocaleString('en', {month: 'short'})`, failover)))
	do(b, chromedp.KeyEvent(kb.Enter))
	require.Contains(t, focus(), "nobody could write for", "who chooses an outage is taken to its story")
	to("Earlier")
	do(b, chromedp.KeyEvent(" "))
	b.until(`document.querySelector('#o').textContent.startsWith('Restart')`)
	require.Contains(t, focus(), "Earlier")
	require.Empty(t, b.consoleMessages())
}

// TestChart checks that a 0.3 s switchover is visible and selectable in the one-year view, and that the mouse pans
// and zooms the chart.
func TestChart(t *testing.T) {
	b := startBrowser(t)
	b.setViewport(1200, "light")
	b.open(healthy(time.Now()))
	b.press("year")
	b.until(`document.querySelectorAll('#drawing .glyph').length === 3`) // two are merged because they are too close
	at := js[[]float64](b, `(() => { const r = [...document.querySelectorAll('#drawing .glyph')].at(-1).getBoundingClientRect()
		return [r.x + r.width / 2, r.y + r.height / 2] })()`)
	do(b, chromedp.MouseClickXY(at[0], at[1]))
	b.until(`document.querySelector('#outage').textContent.includes('an operator asked for a switchover to pg-fra-2')`)
	require.Contains(t, js[string](b, `document.querySelector('#o').textContent`), "nobody could write for 0.3 s")
	require.NotEmpty(t, js[string](b, `location.hash`), "others can be sent there")

	do(b, chromedp.DragAndDropXY(at[0], at[1], at[0]+200, at[1]))
	b.until(`end > 0 && end < clock() - 60 * DAY`)
	js[any](b, `$('drawing').dispatchEvent(new WheelEvent('wheel', { ctrlKey: true, deltaY: -200, clientX: 600, cancelable: true }))`)
	b.until(`span < 150 * DAY`)
	require.Empty(t, b.consoleMessages())
}

// TestScreenReader checks screen reader support: named regions, named controls, and a table equivalent of the chart.
func TestScreenReader(t *testing.T) {
	b := startBrowser(t)
	b.open(healthy(time.Now()))
	tree := call(b, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	all := map[string][]string{}
	for _, n := range tree.Nodes {
		if n.Ignored || n.Role == nil {
			continue
		}
		name := ""
		if n.Name != nil {
			name = strings.Trim(string(n.Name.Value), `"`)
		}
		role := strings.Trim(string(n.Role.Value), `"`)
		all[role] = append(all[role], name)
	}
	for _, role := range []string{"button", "link", "region", "heading", "table"} {
		require.NotEmpty(t, all[role], role)
		require.NotContains(t, all[role], "", role)
	}
	for _, role := range []string{"banner", "main", "contentinfo", "status"} {
		require.Len(t, all[role], 1, role)
	}
	require.Subset(t, all["button"], []string{"Back in time", "Zoom in", "week"})
	require.Equal(t, []string{"When", "What", "No writes for", "Leader", "Lost"}, all["columnheader"])
}

// contrast is a script that finds text below the WCAG AA contrast ratio.
const contrast = `(() => {
	const light = c => { const [r, g, b] = c.match(/[\d.]+/g).map(v => (v /= 255) <= .04045 ? v / 12.92 : ((v + .055) / 1.055) ** 2.4); return .2126 * r + .7152 * g + .0722 * b }
	const behind = e => { for (; e; e = e.parentElement) { const c = getComputedStyle(e).backgroundColor; if (!c.endsWith(', 0)')) return c } }
	const bad = [], texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
	for (let n; n = texts.nextNode();) {
		const e = n.parentElement, s = getComputedStyle(e)
		if (!n.data.trim() || !e.checkVisibility() || e.closest('button:disabled, script, style')) continue
		const [a, b] = [light(e instanceof SVGElement ? s.fill : s.color), light(behind(e))].sort((a, b) => b - a)
		if ((a + .05) / (b + .05) < 4.5) bad.push(n.data)
	}
	return bad
})()`

// TestLayoutAndContrast checks that the page fits every screen width and is legible in both color schemes.
func TestLayoutAndContrast(t *testing.T) {
	b := startBrowser(t)
	long := healthy(time.Now())
	long.Members[1].Name = strings.Repeat("x", 200)
	nine := func(now time.Time) rest.Overview { return year(now, 60) }
	for name, o := range map[string]rest.Overview{"healthy": healthy(time.Now()), "down": down(time.Now()),
		"unheard": isolated(time.Now()),
		"empty":   empty(time.Now()), "nine": nine(time.Now()), "long": long} {
		b.open(o)
		for _, scheme := range []string{"light", "dark"} {
			for _, width := range []int64{360, 700, 1200} {
				b.setViewport(width, scheme)
				b.screenshot(name+"-"+scheme+map[int64]string{360: "-phone", 700: "-tablet", 1200: ""}[width], width > 360)
				require.LessOrEqual(t, js[int64](b, `document.documentElement.scrollWidth`), width, name)
				require.Empty(t, js[[]string](b, contrast), "%s, %s: too little contrast", name, scheme)
			}
		}
	}
	require.Empty(t, b.consoleMessages())
}

// TestLive checks that changes appear within seconds and are announced once. If the member is unreachable, the page
// shows since when and reconnects by itself.
func TestLive(t *testing.T) {
	b := startBrowser(t)
	now := time.Now()
	n := &node{over: healthy(now)}
	s, at := serve(t, n, rest.Options{}, "127.0.0.1:0")
	do(b, chromedp.Navigate("http://"+at+"/ui"))
	do(b, chromedp.WaitVisible("#all"))
	require.Empty(t, js[string](b, `document.querySelector('#say').textContent`))

	quiet := healthy(now)
	quiet.Members[0].Reachable, quiet.Members[0].State, quiet.AcceptsWrites, quiet.Healthy = false, "does not answer", false, false
	n.setOverview(quiet, nil)
	b.until(`document.querySelector('#drawing').textContent.includes('does not answer')`)
	require.Contains(t, js[string](b, `document.querySelector('#state').textContent`), "? pg-fra-1 does not answer")
	require.NotZero(t, js[int64](b, `answered`), "nobody knows whether it takes writes still")

	n.setOverview(isolated(time.Now()), nil)
	b.until(`/No writes, as far as pg-fra-2 knows, for [45]\d s/.test(document.querySelector('#state').textContent)`)
	b.until(`/^Nobody leads: nobody could write for about [45]\d s, as far as pg-fra-2 knows$/.test($('o').textContent)`)
	require.Contains(t, b.text(), "pg-fra-1 may still take writes if it is only cut off, until its lease ends at ")
	require.Contains(t, js[string](b, `document.title`), "no leader")

	n.setOverview(down(now), nil)
	b.until(`document.querySelector('#state').textContent.includes('Nobody leads')`)
	b.until(`document.querySelector('#o').textContent.startsWith('Nobody leads: nobody could write for 4 min')`)
	require.Equal(t, "Nobody leads, and nobody takes writes", js[string](b, `document.querySelector('#say').textContent`))
	require.Contains(t, js[string](b, `document.title`), "no leader")
	require.Contains(t, b.text(), "The records of pg-fra-2 are lost.")
	require.Regexp(t, `does not answer since .*\d`, js[string](b, `document.querySelector('#members').innerText`))

	n.setOverview(rest.Overview{}, errors.New("the store does not answer"))
	old := func(why string) {
		b.until("document.querySelector('#old').innerText.startsWith('" + why + ". What you see is from ')")
	}
	old("the store does not answer")
	n.setOverview(healthy(now), nil)
	b.until(`document.querySelector('#old').hidden`)

	require.NoError(t, s.Shutdown(context.Background()))
	old("No connection to this member")
	require.Contains(t, b.text(), "Ask another member: pg-fra-1, pg-ams-1")
	b.screenshot("lost", false)
	serve(t, n, rest.Options{}, at)
	b.until(`document.querySelector('#old').hidden`)
}

// TestTimes checks that times are shown in the browser's time zone, with full precision on request.
func TestTimes(t *testing.T) {
	b := startBrowser(t)
	call(b, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Asia/Kolkata"})
	o := healthy(time.Now())
	b.open(o)
	there := o.Outages[0].Began.In(time.FixedZone("", 19800))
	require.Contains(t, b.text(), there.Format("2 Jan, 15:04:05"))
	require.Contains(t, b.text(), "Times are those of Asia/")
	b.press("Exact values")
	b.until(`document.querySelector('#exact').ariaPressed === 'true'`)
	text := strings.ReplaceAll(b.text(), "\u00a0", " ")
	for _, exact := range []string{there.Format("2006-01-02 15:04:05.000 -07:00"), "0.281 s", "1,198,304 bytes"} {
		require.Contains(t, text, exact)
	}
}

// TestProtected checks that the browser authenticates once when reads are protected, and that the page points to
// alternatives without JavaScript.
func TestProtected(t *testing.T) {
	b := startBrowser(t)
	eve := rest.Credential{Name: "eve", Password: "secret", Role: rest.RoleRead}
	o := rest.Options{ProtectReads: true, Credentials: []rest.Credential{eve}}
	_, at := serve(t, &node{over: healthy(time.Now())}, o, "127.0.0.1:0")
	do(b, chromedp.Navigate("http://eve:secret@"+at+"/ui"))
	do(b, chromedp.WaitVisible("#all"))
	require.Contains(t, b.text(), "pg-fra-1 leads")

	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	do(b, chromedp.Reload())
	require.Contains(t, do(b, chromedp.Text("main")), "This page needs JavaScript. /overview says the same as JSON")
}

// TestStories checks that the page's descriptions of 500 outages match the incident reports.
func TestStories(t *testing.T) {
	b := startBrowser(t)
	all := year(time.Now(), 500)
	b.open(all)
	b.press("Exact values")
	stories := js[[]string](b, `past.outages.map(o => h('div', null, story(o)).textContent)`)
	require.Len(t, stories, 500)
	for i, o := range all.Outages {
		exactly := func(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05.000 -07:00") }
		leaders := map[bool]string{true: o.To, false: o.From + " → " + o.To}[o.From == o.To]
		most := map[bool]string{true: "at most "}[o.AtMost]
		want := []string{fmt.Sprintf("nobody could write for %s%.3f s", most, o.Ended.Sub(o.Began).Seconds()),
			exactly(o.Began) + " to " + exactly(o.Ended), leaders, o.Cause, o.Why, o.Loss.Text, o.After, o.Advice}
		for _, p := range o.Phases {
			want = append(want, fmt.Sprintf("%s%.3f s", p.Name, time.Duration(p.Took).Seconds()))
		}
		for _, n := range o.Notes {
			want = append(want, exactly(n.At)+n.Member+" "+n.Detail+" "+n.Reason)
		}
		rest := stories[i]
		for _, w := range want {
			_, after, found := strings.Cut(rest, w)
			require.True(t, found, "%q is not where it should be in %q", w, stories[i])
			rest = after
		}
	}
}

// TestYear checks that the page draws and zooms 6,000 outages without a script error, and logs the CPU time it takes.
func TestYear(t *testing.T) {
	b := startBrowser(t)
	b.setViewport(1200, "light")
	b.open(year(time.Now(), 6000))
	b.press("year")
	b.screenshot("year", true)
	call(b, performance.Enable, performance.EnableParams{})
	js[any](b, `fetch('/overview').then(r => r.text()).then(text => { window.text = text })`)
	shown := b.cpuTime(`(() => {
		const { leaderships, outages, ...now } = JSON.parse(text)
		learn({ leaderships, outages })
		see({ ...now, outages: [] })
		document.body.offsetHeight
	})()`)
	const moves = 100
	moved := b.cpuTime(`for (let i = 0; i < 100; i++) {
		zoom(i % 50 < 25 ? .8 : 1.25, .5)
		axis()
		document.body.offsetHeight
	}`) / moves
	t.Logf("shown after %v, moved in %v", shown, moved)
}

// cpuTime returns the CPU time that the page's thread spends on an expression.
func (b tab) cpuTime(expression string) time.Duration {
	b.t.Helper()
	at := func() float64 {
		r := call(b, performance.GetMetrics, cdp.Empty{})
		i := slices.IndexFunc(r.Metrics, func(m *performance.Metric) bool { return m.Name == "ThreadTime" })
		require.GreaterOrEqual(b.t, i, 0)
		return r.Metrics[i].Value
	}
	before := at()
	js[any](b, expression)
	return time.Duration((at() - before) * float64(time.Second))
}
