//go:build linux

package settings

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestBisectConfig checks that every culprit is found and all other items pass, whether or not the error names the culprits.
func TestBisectConfig(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		last, wanted := configItems{}, configItems{}
		for i := range r.IntN(20) {
			last[fmt.Sprintf("p%02d", i)] = "old"
		}
		maps.Copy(wanted, last)
		var bad []string
		for i := range 30 {
			name := fmt.Sprintf("p%02d", i)
			switch r.IntN(4) {
			case 0:
				wanted[name] = "new"
			case 1:
				delete(wanted, name)
			case 2:
				if r.IntN(4) == 0 {
					wanted[name] = "bad"
					bad = append(bad, name)
				}
			}
		}
		tries, telling := 0, r.IntN(2) == 0
		usable, refused, ok, err := bisectConfig(t.Context(), last, wanted, func(_ context.Context, p configItems) (string, error) {
			tries++
			for _, name := range slices.Sorted(maps.Keys(p)) {
				if p[name] == "bad" && telling {
					return "wrong: " + name, nil
				} else if p[name] == "bad" {
					return "no", nil
				}
			}
			return "", nil
		})
		var found []string
		for _, f := range refused {
			found = append(found, f.Item)
		}
		slices.Sort(found)
		if !ok || err != nil || !slices.Equal(found, bad) || !maps.Equal(usable, wanted.withValuesFrom(last, bad...)) {
			t.Fatalf("seed %d: rejected %v, want %v; usable %v; %v %v", seed, found, bad, usable, ok, err)
		}
		if limit := 2 + 7*len(bad); tries > limit || telling && tries > 2+len(bad) {
			t.Errorf("seed %d: %d dry runs for %d invalid settings, named: %v", seed, tries, len(bad), telling)
		}
	}
	// If nothing passes, no item is blamed.
	none := func(context.Context, configItems) (string, error) { return "no disk", nil }
	if usable, refused, ok, err := bisectConfig(t.Context(), configItems{"a": "1"}, configItems{"a": "2"}, none); ok || err != nil ||
		!slices.Equal(refused, []rejectedItem{{"", "no disk"}}) || usable["a"] != "2" {
		t.Errorf("without an invalid setting: %v %v %v %v", usable, refused, ok, err)
	}
}
