package cluster

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// KeyConfigAuthor names the author of the last change of [KeyConfig] made through pgregent. It is written in the same
// transaction as the change. Patroni ignores it. The record is advisory: anyone who can write to the DCS can forge it.
const KeyConfigAuthor = "config_author"

// configAuthor is the value of KeyConfigAuthor.
type configAuthor struct {
	Author string `json:"author"`
	// Change identifies the change, so that a later one by another tool is not attributed to Author.
	Change string `json:"change"`
}

func configChangeID(replacedVersion uint64, config []byte) string {
	return fmt.Sprintf("%d:%x", replacedVersion, sha256.Sum256(config))
}

// EncodeConfigAuthor returns the value of [KeyConfigAuthor] for a write of config over replacedVersion of [KeyConfig].
func EncodeConfigAuthor(author string, replacedVersion uint64, config []byte) []byte {
	return []byte(jsonText(configAuthor{Author: author, Change: configChangeID(replacedVersion, config)}))
}

// ConfigAuthor returns the author in record, a value of [KeyConfigAuthor], if it describes the write of config over
// replacedVersion. Otherwise it returns the empty string.
func ConfigAuthor(record []byte, replacedVersion uint64, config []byte) string {
	var a configAuthor
	if json.Unmarshal(record, &a) != nil || a.Change != configChangeID(replacedVersion, config) {
		return ""
	}
	return a.Author
}

// DiffConfig describes the differences between two dynamic configurations, one setting per element, in the form
// "path: old -> new" and sorted by path. Values are redacted as by [Redact]; a changed secret is still listed.
func DiffConfig(before, after map[string]any) []string {
	return diffValues(nil, before, after)
}

func diffValues(path []string, before, after any) []string {
	oldMap, wasMap := before.(map[string]any)
	newMap, isMap := after.(map[string]any)
	bothMappings := (wasMap || before == nil) && (isMap || after == nil)
	if bothMappings && len(oldMap)+len(newMap) > 0 {
		names := slices.AppendSeq(slices.Collect(maps.Keys(oldMap)), maps.Keys(newMap))
		slices.Sort(names)
		var lines []string
		for _, name := range slices.Compact(names) {
			at := append(slices.Clone(path), name)
			oldValue, existed := oldMap[name]
			newValue, exists := newMap[name]
			switch {
			case oldValue != nil || newValue != nil:
				lines = append(lines, diffValues(at, oldValue, newValue)...)
			case exists && !existed: // a null is significant: it defines a physical slot
				lines = append(lines, strings.Join(at, ".")+": (unset) -> null")
			case existed && !exists:
				lines = append(lines, strings.Join(at, ".")+": null -> (unset)")
			}
		}
		return lines
	}
	if len(path) == 0 || sameJSONText(before, after) {
		return nil
	}
	show := func(value any) string {
		if value == nil {
			return "(unset)"
		}
		return jsonText(redact(path, value))
	}
	return []string{fmt.Sprintf("%s: %s -> %s", strings.Join(path, "."), show(before), show(after))}
}
