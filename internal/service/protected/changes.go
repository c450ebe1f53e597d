package protected

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
)

// changedNames returns the sorted names of the settings that differ. Unlike their values, the names may be logged.
func changedNames(before, after Settings) []string {
	return changedPaths("", before.tree(), after.tree())
}

func changedPaths(prefix string, before, after map[string]any) (paths []string) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		oldMap, wasMap := before[name].(map[string]any)
		newMap, isMap := after[name].(map[string]any)
		if wasMap || isMap {
			paths = append(paths, changedPaths(prefix+name+".", oldMap, newMap)...)
		} else if !reflect.DeepEqual(before[name], after[name]) {
			paths = append(paths, prefix+name)
		}
	}
	return paths
}

// tree returns the settings as decoded JSON.
func (s Settings) tree() (m map[string]any) {
	all := map[string]any{"postgresql": s.PostgreSQL(), CertificateNamesKey: s.CertificateNames}
	if b := s.Backups; b != nil {
		all["backups"] = map[string]any{"url": b.Location.URL, "key": b.Location.Key, "options": b.Location.Options,
			"policy": b.Policy, "read_only": b.ReadOnly}
	}
	if r := s.Restore; r != nil {
		all["restore"] = map[string]any{"id": r.ID, "confirmed": r.Confirmed}
	}
	text, _ := json.Marshal(all) // Settings can always be encoded.
	_ = json.Unmarshal(text, &m)
	return m
}
