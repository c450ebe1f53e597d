package humanize

import "strings"

// Suggest suggests a correction for a misspelled name. It returns the known name with the smallest edit distance,
// provided that the distance is small relative to the name's length. Otherwise it looks for the setting in another
// section: if the name's last dotted component is longer than three bytes and exactly one known name in a section ends
// in it, Suggest returns that name. It returns "" if it has no suggestion.
func Suggest(name string, known []string) string {
	name = strings.ToLower(name)
	if len(name) > 200 {
		return ""
	}
	// Scale the threshold, because a very short name is close to almost anything.
	last := name[strings.LastIndexByte(name, '.')+1:]
	best, at := "", 1+min(len(last)/2, max(2, len(last)/4))
	for _, k := range known {
		if d := editDistance(name, k); d < at {
			best, at = k, d
		}
	}
	if best != "" {
		return best
	}
	for _, k := range known { // the setting may be in the wrong section
		if strings.HasSuffix(k, "."+last) && len(last) > 3 {
			if best != "" {
				return "" // ambiguous
			}
			best = k
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		last := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			last, row[j+1] = row[j+1], min(row[j+1]+1, row[j]+1, last+cost)
		}
	}
	return row[len(b)]
}
