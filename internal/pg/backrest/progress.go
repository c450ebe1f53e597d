package backrest

import (
	"regexp"
	"strconv"
)

// progressPattern matches the size of a copied file and the progress so far, as in "(bundle 1/48, 8KB, 12.34%)".
var progressPattern = regexp.MustCompile(`DETAIL: .*[( ]([0-9.]+)([KMGT]?)B, ([0-9.]+)%\)`)

// NewProgressParser returns a function that takes the log lines of a backup or a restore. They have only rounded sizes and
// percentages, so the numbers that progress receives are estimates.
func NewProgressParser(progress func(done, total int64)) func(line string) {
	if progress == nil {
		return func(string) {}
	}
	units := map[string]float64{"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
	var done float64
	return func(line string) {
		match := progressPattern.FindStringSubmatch(line)
		if match == nil {
			return
		}
		size, _ := strconv.ParseFloat(match[1], 64)
		percent, _ := strconv.ParseFloat(match[3], 64)
		done += size * units[match[2]]
		if percent > 0 {
			progress(int64(done), int64(done*(100/percent)))
		}
	}
}
