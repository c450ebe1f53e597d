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

// ledgerFile is in StateDir. Without it nothing is lost but time: what is in force is read from the files, and tried
// once more.
const ledgerFile = "settings.json"

// ledger is what is known of settings: with which the server ran, which ones would keep it from running, and why. It is
// on disk, because what a reload accepted may end the server at its next start, weeks and many agents later.
type ledger struct {
	// Ran is what the server last ran with, and let this program in. Parameters that wait for a restart are in it as
	// they were before.
	Ran parts `json:"ran,omitempty"`
	// Passed are digests of what was tried and can all be used.
	Passed []string `json:"passed,omitempty"`
	// Tried is the digest of what was asked for last and cannot all be used, Usable what of it can, Refused the rest.
	Tried   string    `json:"tried,omitempty"`
	Usable  parts     `json:"usable,omitempty"`
	Refused []refusal `json:"refused,omitempty"`
	// Doomed are parts that the rehearsal had nothing against, and the real server had.
	Doomed map[string]doom `json:"doomed,omitempty"`
	// Unproven reports whether the files hold something that the server has not yet run with.
	Unproven bool `json:"unproven,omitempty"`
	// Failed reports whether the last start did not come through: all settings are tried before the next one.
	Failed bool `json:"failed,omitempty"`
}

// doom is one of Doomed.
type doom struct {
	Value  string `json:"value"`
	Reason string `json:"reason"`
	// Of is the digest of the parts among which it shut this program out: among others it is tried again. It is empty
	// when a start failed with it: that is not tried again before it has another value.
	Of string `json:"of,omitempty"`
	// Once reports whether something else may be to blame: it is tried again as soon as the server runs.
	Once bool `json:"once,omitempty"`
}

func (l *ledger) doomed(part string, d doom) {
	if l.Doomed == nil {
		l.Doomed = map[string]doom{}
	}
	l.Doomed[part] = d
}

// forgive forgets what was held against parts.
func (l *ledger) forgive(which func(doom) bool) {
	maps.DeleteFunc(l.Doomed, func(_ string, d doom) bool { return which(d) })
}

// withoutDoomed is usable without the parts of wanted that are doomed, and those beside what was refused before.
func (l *ledger) withoutDoomed(wanted, usable parts, refused []refusal) (parts, []refusal) {
	key, known := "", refused
	refused = slices.Clone(refused)
	// A start that failed is held against everything that was new. When one of that is asked for in another way, the
	// others get another try: it may have been to blame alone.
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
			delete(l.Doomed, name) // it was asked for something else: that is a new case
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

// passedSize is enough for each role before and after a change.
const passedSize = 8

// pass notes that parts can be used as they are.
func (l *ledger) pass(digest string) {
	l.Passed = append(slices.DeleteFunc(l.Passed, func(d string) bool { return d == digest }), digest)
	l.Passed = l.Passed[max(0, len(l.Passed)-passedSize):]
	l.Tried, l.Usable, l.Refused = "", nil, nil
}

func (s *Server) ledgerPath() string { return filepath.Join(s.cfg.StateDir, ledgerFile) }

// readLedger reads the file once. One that cannot be read counts as none: it is made again.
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

// saveLedger writes it down. A disk that takes nothing must not keep settings from being used.
func (s *Server) saveLedger() {
	content, err := json.Marshal(s.ledger)
	if err == nil {
		err = s.keep(ledgerFile, content)
	}
	if err != nil {
		s.log.Warn("the record of tried settings cannot be written", "error", err)
	}
}

// told is what an operator is told of refused parts.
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

// title is how an operator knows a part.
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
