package onewriter

import (
	"bytes"
	"fmt"
	"slices"
	"text/tabwriter"
	"time"
)

// row holds the results of one scenario.
type row struct {
	name     string
	outcomes []outcome // valid runs
	repeated int       // number of invalid runs
	errors   []string
}

// overlap returns the longest overlap of all runs.
func (r *row) overlap() time.Duration {
	var longest time.Duration
	for _, o := range r.outcomes {
		longest = max(longest, o.overlap)
	}
	return longest
}

// table formats the final report.
func table(rows []*row) string {
	var b bytes.Buffer
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "scenario\truns\trepeated\toverlap ms\texcepted ms\tacks old\tnew\tlost\toutage s (median\tmax)\tper run s\t")
	for _, r := range rows {
		var exempt, longestOutage, took time.Duration
		var older, newer, lost int
		var outages []time.Duration
		for _, o := range r.outcomes {
			exempt, took = max(exempt, o.exempt), took+o.took
			older, newer, lost = older+o.old, newer+o.new, lost+o.lost
			outages = append(outages, o.outage)
		}
		var median time.Duration
		if len(outages) > 0 {
			slices.Sort(outages)
			median, longestOutage = outages[len(outages)/2], outages[len(outages)-1]
			took /= time.Duration(len(outages))
		}
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%.1f\t%.1f\t%.1f\t\n", r.name, len(r.outcomes), r.repeated,
			milliseconds(r.overlap()),
			milliseconds(exempt), older, newer, lost, median.Seconds(), longestOutage.Seconds(), took.Seconds())
	}
	_ = w.Flush()
	return b.String()
}

// milliseconds rounds up, so that only a zero duration yields 0.
func milliseconds(d time.Duration) int64 { return int64((d + time.Millisecond - 1) / time.Millisecond) }
