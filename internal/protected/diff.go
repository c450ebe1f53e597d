package protected

import (
	"encoding/json"

	"github.com/pgregent/pgregent/internal/dynconfig"
)

// Diff describes the differences between two versions of the settings like dynconfig.Diff, without their secrets.
func Diff(before, after Settings) []string { return dynconfig.Diff(before.forDiff(), after.forDiff()) }

// forDiff returns the settings as decoded JSON, under names by which dynconfig.Diff recognizes the secrets.
func (s Settings) forDiff() (m map[string]any) {
	all := map[string]any{"postgresql": s.PostgreSQL()}
	if b := s.Backups; b != nil {
		policy := b.Policy
		policy.TestQuery.SQL = "" // It may reveal data.
		all["backups"] = map[string]any{"url": b.Location.URL, "key": b.Location.Key, "credentials": b.Location.Options,
			"policy": policy, "secret_test_query": b.Policy.TestQuery.SQL, "read_only": b.ReadOnly}
	}
	if r := s.Restore; r != nil {
		all["restore"] = map[string]any{"id": r.ID, "confirmed": r.Confirmed}
	}
	text, _ := json.Marshal(all) // Settings can always be encoded.
	_ = json.Unmarshal(text, &m)
	return m
}
