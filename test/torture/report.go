//go:build linux

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/test/torture/history"
)

// report is the outcome of a run.
type report struct {
	options    *options
	duration   time.Duration
	txns       []history.Txn
	spans      []span
	result     history.Result
	deepCheck  string
	isRestored bool
	failures   []error
}

// fail records err unless it is nil.
func (r *report) fail(err error) {
	if err != nil {
		r.failures = append(r.failures, err)
	}
}

func (r *report) passed() bool { return len(r.failures) == 0 && len(r.result.Anomalies) == 0 }

// outages returns the intervals of more than a second in which no write was acknowledged.
func (r *report) outages() (outages []span) {
	times := []time.Duration{0, r.duration}
	for _, t := range r.txns {
		if t.Outcome == history.Committed && t.Writes() {
			times = append(times, t.Completed)
		}
	}
	slices.Sort(times)
	for i := 1; i < len(times); i++ {
		if times[i]-times[i-1] > time.Second {
			outages = append(outages, span{Began: times[i-1], Ended: times[i]})
		}
	}
	return outages
}

// summary returns the results as Markdown.
func (r *report) summary() string {
	var b strings.Builder
	o := r.options
	fmt.Fprintf(&b, "# %s\n\n", map[bool]string{true: "Passed", false: "FAILED"}[r.passed()])
	fmt.Fprintf(&b, "- Ran for %v. To repeat it: `make torture FOR=%v TORTURE=\"%s\"`\n", r.duration.Round(time.Second), o.duration,
		o.arguments())
	outcomes := map[history.Outcome]int{}
	for _, t := range r.txns {
		outcomes[t.Outcome]++
	}
	fmt.Fprintf(&b, "- Transactions: %d committed, %d aborted, %d with an unknown outcome\n",
		outcomes[history.Committed], outcomes[history.Aborted], outcomes[history.Unknown])
	counts := map[string]int{}
	for _, s := range r.spans {
		counts[s.Name]++
	}
	fmt.Fprintf(&b, "- Faults and operations: %s\n", formatCounts(counts))
	var longest time.Duration
	outages := r.outages()
	for _, outage := range outages {
		longest = max(longest, outage.Ended-outage.Began)
	}
	fmt.Fprintf(&b, "- Write outages: %d, of at most %.1f s\n", len(outages), longest.Seconds())
	if r.isRestored {
		b.WriteString("- The database that was restored from the repository is identical\n")
	}
	counts = map[string]int{}
	for _, a := range r.result.Anomalies {
		counts[string(a.Kind)]++
	}
	fmt.Fprintf(&b, "- Anomalies: %s\n", formatCounts(counts))
	for _, a := range r.result.Anomalies[:min(10, len(r.result.Anomalies))] {
		fmt.Fprintf(&b, "  - %s: %s\n", a.Kind, a.Detail)
	}
	for _, err := range r.failures {
		fmt.Fprintf(&b, "\n## Failure\n\n```\n%v\n```\n", err)
	}
	if r.deepCheck != "" {
		fmt.Fprintf(&b, "\n## pgregent check --deep\n\n```\n%s\n```\n", r.deepCheck)
	}
	return b.String()
}

func formatCounts(counts map[string]int) string {
	if len(counts) == 0 {
		return "none"
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s (%d)", name, counts[name]))
	}
	return strings.Join(parts, ", ")
}

func (r *report) write(dir string) error {
	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	for _, t := range r.txns {
		if err := encoder.Encode(t); err != nil {
			return err
		}
	}
	return errors.Join(
		os.WriteFile(dir+"/report.md", []byte(r.summary()+"\n![Latency, outages and faults](plot.svg)\n"), 0o644),
		os.WriteFile(dir+"/plot.svg", []byte(r.plot()), 0o644),
		os.WriteFile(dir+"/history.jsonl", lines.Bytes(), 0o644))
}

// plot returns an SVG image: the latency of each transaction, the outages behind it, and a row for each fault and operation below it.
func (r *report) plot() string {
	const left, width, top, decade, decades, rowHeight = 170, 1200, 40, 60, 5, 16
	const bottom = top + decades*decade
	x := func(at time.Duration) int { return left + int(width*min(at, r.duration)/r.duration) } // Restores follow the workload.
	y := func(latency time.Duration) int {
		return bottom - int(decade*math.Log10(max(1, float64(latency)/float64(time.Millisecond))))
	}
	rows := map[string][]span{}
	for _, s := range r.spans {
		rows[s.Name] = append(rows[s.Name], s)
	}

	var b strings.Builder
	label := func(x, y int, anchor string, text any) {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="%s">%v</text>`+"\n", x, y, anchor, text)
	}
	bar := func(s span, y, height int, color string) {
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"><title>%s %.1f s</title></rect>`+"\n",
			x(s.Began), y, max(1, x(s.Ended)-x(s.Began)), height, color, s.Machine, (s.Ended - s.Began).Seconds())
	}
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`+"\n",
		left+width+40, bottom+40+len(rows)*rowHeight)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	label(left, 20, "start", "Latency of transactions: committed (blue), aborted (gray), unknown (orange). Write outages are red.")
	for _, outage := range r.outages() {
		bar(outage, top, bottom-top, "#fcc")
	}
	for latency := time.Millisecond; y(latency) >= top; latency *= 10 {
		label(left-8, y(latency)+4, "end", latency)
	}
	for i := range time.Duration(11) {
		label(x(r.duration*i/10), bottom+18, "middle", (r.duration * i / 10).Round(time.Second))
	}
	colors := map[history.Outcome]string{history.Committed: "#27c", history.Aborted: "#999", history.Unknown: "#f80"}
	isDrawn := map[string]bool{} // A long run has many more transactions than pixels.
	for _, t := range r.txns {
		dot := fmt.Sprintf(`<rect x="%d" y="%d" width="2" height="2" fill="%s"/>`+"\n",
			x(t.Invoked)&^1, y(t.Completed-t.Invoked)&^1, colors[t.Outcome])
		if !isDrawn[dot] {
			isDrawn[dot] = true
			b.WriteString(dot)
		}
	}
	for i, name := range slices.Sorted(maps.Keys(rows)) {
		rowTop := bottom + 30 + i*rowHeight
		label(left-8, rowTop+10, "end", name)
		for _, s := range rows[name] {
			bar(s, rowTop, rowHeight-4, "#555")
		}
	}
	return b.String() + "</svg>\n"
}
