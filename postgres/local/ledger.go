package local

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres"
)

// ledgerFile is the name of the settings history in StateDir. Losing it only costs time: the current settings are read
// from the configuration files and tested again.
const ledgerFile = "settings.json"

// ledger records which settings the server has run with, and which would break it and why. It is persistent, because a
// setting that a reload accepted can prevent a start weeks later, under another agent process.
type ledger struct {
	// Ran is the last configuration with which the server ran and accepted the agent's login. Parameters that are
	// pending a restart have their old values.
	Ran parts `json:"ran,omitempty"`
	// Passed holds the digests of configurations that passed the dry run.
	Passed []string `json:"passed,omitempty"`
	// Tried is the digest of the last configuration that partly failed the dry run. Usable is the part that passed, and
	// Refused the rest.
	Tried   string    `json:"tried,omitempty"`
	Usable  parts     `json:"usable,omitempty"`
	Refused []refusal `json:"refused,omitempty"`
	// Doomed holds the items that passed the dry run but failed on the real server.
	Doomed map[string]doom `json:"doomed,omitempty"`
	// Unproven reports whether the files contain settings that the server has not run with yet.
	Unproven bool `json:"unproven,omitempty"`
	// Failed reports whether the last start failed. All settings are then tested before the next one.
	Failed bool `json:"failed,omitempty"`
}

// doom describes an item that failed on the real server.
type doom struct {
	Value  string `json:"value"`
	Reason string `json:"reason"`
	// Of is the digest of the configuration in which the item locked the agent out. It is retried in any other
	// configuration. Of is empty if the item broke a start; it is then retried only when its value changes.
	Of string `json:"of,omitempty"`
	// Once reports whether the failure may have had another cause. The item is retried as soon as the server runs.
	Once bool `json:"once,omitempty"`
}

func (l *ledger) doomed(part string, d doom) {
	if l.Doomed == nil {
		l.Doomed = map[string]doom{}
	}
	l.Doomed[part] = d
}

// forgive removes the failure records for which the predicate is true.
func (l *ledger) forgive(which func(doom) bool) {
	maps.DeleteFunc(l.Doomed, func(_ string, d doom) bool { return which(d) })
}

// withoutDoomed reverts the items of usable that are known to fail, and appends them to refused.
func (l *ledger) withoutDoomed(wanted, usable parts, refused []refusal) (parts, []refusal) {
	key, known := "", refused
	refused = slices.Clone(refused)
	// A failed start is blamed on all changed items. If one of them changes again, the others are retried, because it
	// may have been the only cause.
	for name, d := range l.Doomed {
		if d.Of == "" && wanted[name] != d.Value {
			l.forgive(func(o doom) bool { return o.Of == "" && o.Reason == d.Reason })
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.Doomed)) {
		d := l.Doomed[name]
		if key == "" && d.Of != "" {
			key = wanted.digest()
		}
		if wanted[name] != d.Value || d.Of != "" && d.Of != key {
			delete(l.Doomed, name) // a different value deserves a new attempt
			continue
		}
		if slices.ContainsFunc(known, func(r refusal) bool { return r.Part == name }) {
			continue
		}
		refused = append(refused, refusal{name, d.Reason})
		usable = usable.taking(l.Ran, name)
	}
	return usable, refused
}

// passedSize bounds Passed. It is enough for each role before and after a change.
const passedSize = 8

// pass records that a configuration passed the dry run.
func (l *ledger) pass(digest string) {
	l.Passed = append(slices.DeleteFunc(l.Passed, func(d string) bool { return d == digest }), digest)
	l.Passed = l.Passed[max(0, len(l.Passed)-passedSize):]
	l.Tried, l.Usable, l.Refused = "", nil, nil
}

func (s *Server) ledgerPath() string { return filepath.Join(s.cfg.StateDir, ledgerFile) }

// readLedger returns the settings history, loading it on first use. An unreadable file is treated as missing.
func (s *Server) readLedger() *ledger {
	if s.ledger != nil {
		return s.ledger
	}
	s.ledger = &ledger{}
	content, err := os.ReadFile(s.ledgerPath())
	if err == nil {
		err = json.Unmarshal(content, s.ledger)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("the record of tried settings cannot be read: they are tried again", "file", s.ledgerPath(),
				"error", err)
		}
		s.ledger = &ledger{}
	}
	return s.ledger
}

// saveLedger persists the settings history. Errors are only logged: a full disk must not block configuration.
func (s *Server) saveLedger() {
	content, err := json.Marshal(s.ledger)
	if err == nil {
		err = s.keep(ledgerFile, content)
	}
	if err != nil {
		s.log.Warn("the record of tried settings cannot be written", "error", err)
	}
}

// told converts rejected items to their user-facing form.
func (s *Server) told(c *change, refused []refusal) []postgres.Refused {
	var out []postgres.Refused
	slices.SortFunc(refused, func(a, b refusal) int { return strings.Compare(a.Part, b.Part) })
	for _, r := range refused {
		if s.isByHand(c, r.Part) {
			_, own := s.accessFile(r.Part)
			r.Reason += "; what you wrote there is kept in " + own + refusedSuffix
		}
		out = append(out, postgres.Refused{Setting: s.title(r.Part), Reason: r.Reason,
			Unknown: isUnknownParameter(strings.TrimPrefix(r.Part, partRecovery), r.Reason)})
	}
	return out
}

// title returns the user-facing name of an item.
func (s *Server) title(part string) string {
	switch part {
	case partHBA:
		return "pg_hba"
	case partIdent:
		return "pg_ident"
	case partBase:
		return cmp.Or(s.cfg.CustomConf, s.baseConfigFile())
	}
	if name, ok := strings.CutPrefix(part, partAltered); ok {
		return name + " of ALTER SYSTEM"
	}
	if name, ok := strings.CutPrefix(part, partRecovery); ok {
		return "recovery_conf." + name
	}
	return part
}
