package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

var stateFormat = versioned.Format{Name: "the proxy's state file", Version: 1}

// savedState is what a Watcher needs after a restart. Its slices are sorted, and are replaced instead of modified.
type savedState struct {
	// Origin identifies the token or the URLs from which the rest was learned.
	Origin         string        `json:"origin"`
	Scope          string        `json:"scope,omitempty"`
	Term           topology.Term `json:"term,omitzero"`
	URLs           []string      `json:"urls,omitempty"`
	CACertificates [][]byte      `json:"ca_certificates,omitempty"` // in DER format
}

// updatedFrom returns s with what view knows.
func (s savedState) updatedFrom(view *topology.View, term topology.Term) savedState {
	s.Term = term
	if newest, ok := view.Newest(); ok {
		s.Scope = newest.Scope
		s.URLs = nil
		for _, m := range append([]topology.Member{newest.Self}, newest.Others...) {
			if m.URL != "" {
				s.URLs = append(s.URLs, m.URL)
			}
		}
		slices.Sort(s.URLs)
	}
	// A new CA is trusted as soon as one member trusts it, and an old one until no connected member does.
	var cas [][]byte
	for _, snapshot := range view.Current() {
		certificates, _ := pki.ParseCertificates([]byte(snapshot.CACertificates))
		for _, ca := range certificates {
			cas = append(cas, ca.Raw)
		}
	}
	if len(cas) > 0 {
		slices.SortFunc(cas, bytes.Compare)
		s.CACertificates = slices.CompactFunc(cas, bytes.Equal)
	}
	return s
}

// loadState reads the state file, and writes it to show that it can be written.
func (w *Watcher) loadState(name string) error {
	data, err := os.ReadFile(name)
	if err == nil {
		var saved savedState
		if err = stateFormat.Unmarshal(data, &saved); err == nil && saved.Origin == w.state.Origin {
			w.state = saved
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the state file %s: %w; delete it, or name another file", name, err)
	}
	if err := w.state.save(name); err != nil {
		return fmt.Errorf("write the state file: %w", err)
	}
	return nil
}

func (s savedState) save(name string) error {
	data, err := stateFormat.Marshal(s)
	if err == nil {
		_, err = atomicfile.WriteIfChanged(name, data, 0o600)
	}
	return err
}

// keepStateSaved saves the state after each change, and once more when ctx is done. A slow disk delays no change of route.
func (w *Watcher) keepStateSaved(ctx context.Context, name string) {
	for isLast := false; !isLast; {
		select {
		case <-w.unsaved:
		case <-ctx.Done():
			isLast = true
		}
		w.mu.Lock()
		state := w.state
		w.mu.Unlock()
		if err := state.save(name); err != nil {
			w.log.Warn("failed to save the proxy's state", "file", name, "error", err)
		}
	}
}
