package protected

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

const (
	// startTimeout limits each step of Start, because a primary that has outlived its agent needs its lease renewed.
	startTimeout  = time.Second
	dcsTimeout    = 10 * time.Second
	deriveTimeout = 30 * time.Second

	minRetryBackoff = time.Second
	maxRetryBackoff = time.Minute
)

// DCS is the part of ops.Cluster that a Keeper uses.
type DCS interface {
	ReadSnapshot(ctx context.Context) (dcs.Snapshot, error)
	Commit(ctx context.Context, txn dcs.Txn) error
}

// Config configures a [Keeper]. Only Keys, Derive and Certify may be nil.
type Config struct {
	Member, Scope string
	StateDir      string
	// Keys returns the cluster's keys. The first seals, and all open.
	Keys func() ([][]byte, error)
	DCS  DCS
	// Post sends a request to another member's REST API.
	Post func(ctx context.Context, url string, body []byte) (text string, code int, err error)
	// Derive returns the PostgreSQL settings that follow from s. Of those, Parameters, RecoveryConf, HBA, Ident and Methods
	// take precedence over s. They are saved and must hold no secrets. Derive is called after each start and change, and again
	// after an error; until it succeeds, its previous result stays in effect. Calls do not overlap, and must not call Update.
	Derive func(ctx context.Context, s Settings) (postgres.Settings, error)
	// Certify puts Settings.CertificateNames into the member's certificate. It is called at each start, also if there are no
	// settings, after the names have changed, and again after an error. Calls do not overlap.
	Certify func(ctx context.Context, names []string) error
	// Apply puts settings into effect on PostgreSQL, and Report replaces the Keeper's problems. Neither may block.
	Apply  func(pgsettings.Overlay)
	Report func([]problem.Problem)
	// Local returns the settings of the member's own file.
	Local func() postgres.Settings
	// CheckHBA returns an error if the lines of pg_hba.conf would lock out the cluster's own accounts.
	CheckHBA func(lines []string) error
	Log      *slog.Logger
}

// Keeper is a member's [Source]. It accepts the newest authentic settings that it finds in the DCS or on another member,
// and repairs the DCS if that has older ones. It makes no requests while nothing changes. See
// docs/internals/design.md#protected-settings.
type Keeper struct {
	config  Config
	wake    chan struct{}
	started chan struct{}

	// busy is held while the settings are reconciled or updated, which can block. It guards the fields below it.
	busy       parallel.Mutex
	saved      savedState
	accepted   document
	isDerived  bool            // Derive has succeeded for accepted since the start
	agreed     map[peer]string // the document that each peer was last known to have
	remembered []peer          // the peers from the last run, until the DCS has been read
	applied    pgsettings.Overlay

	certifiedNames []string // the argument of the last call of Certify
	isCertified    bool     // that call has succeeded

	unreadableErr, deriveErr, certifyErr, saveErr error

	mu           sync.Mutex
	observed     observation
	newest       document // the newest document that this member knows, which it may not have accepted yet
	current      Settings
	changed      chan struct{}
	derivedNames []string
}

// observation is what a Keeper needs to know of one read of the DCS.
type observation struct {
	isKnown bool
	item    dcs.Item // the key protected
	// holdsCluster is false before the cluster is created, and after it was removed or has moved to another DCS.
	holdsCluster bool
	isLeader     bool
	peers        []peer
}

// NewKeeper returns a Keeper that has no settings until Start is called.
func NewKeeper(c Config) *Keeper {
	return &Keeper{config: c, wake: make(chan struct{}, 1), changed: make(chan struct{}), started: make(chan struct{})}
}

// Start applies the saved settings. A member that has none first tries briefly to get them from the cluster. Start fails
// only if a later release has saved them.
func (k *Keeper) Start(ctx context.Context) error {
	k.busy.Lock()
	defer k.busy.Unlock()
	saved, own, err := load(k.config.StateDir, k.config.Scope)
	if errors.Is(err, versioned.ErrUnsupported) {
		return err
	}
	if err != nil {
		k.config.Log.Warn("ignoring the saved protected settings", "error", err)
	}
	k.saved, k.accepted = saved, own
	k.learn(own)
	for _, url := range saved.Peers {
		k.remembered = append(k.remembered, peer{url: url})
	}
	if ring, _ := k.keyring(); !own.exists() && len(ring) > 0 {
		if o, err := k.read(ctx, startTimeout); err == nil {
			k.findNewest(ctx, ring, o)
			k.acceptNewest()
		}
	}
	k.certify(ctx, startTimeout)
	if k.saved.DerivedFrom != k.accepted.Generation {
		k.derive(ctx, startTimeout)
	}
	k.publish()
	close(k.started)
	return nil
}

// Started returns a channel that is closed when Start has succeeded. Until then, the settings are empty because they are not loaded.
func (k *Keeper) Started() <-chan struct{} { return k.started }

// Run keeps the settings up to date until ctx is done. Call it after Start.
func (k *Keeper) Run(ctx context.Context) {
	backoff := minRetryBackoff
	for k.lock(ctx) == nil {
		k.mu.Lock()
		o := k.observed
		k.mu.Unlock()
		isSettled := k.reconcile(ctx, o)
		k.busy.Unlock()

		var retry <-chan time.Time
		if isSettled {
			backoff = minRetryBackoff
		} else {
			retry = time.After(backoff)
			backoff = min(2*backoff, maxRetryBackoff)
		}
		select {
		case <-ctx.Done():
		case <-k.wake:
		case <-retry:
		}
	}
}

// Observe passes on a read of the DCS by the HA loop. c is decoded from snap. Observe does not block.
func (k *Keeper) Observe(snap dcs.Snapshot, c *cluster.Cluster) {
	o := k.newObservation(snap, c)
	k.mu.Lock()
	defer k.mu.Unlock()
	last := k.observed
	k.observed = o
	isSameKey := o.item.Version == last.item.Version && slices.Equal(o.item.Value, last.item.Value)
	isSameCluster := o.holdsCluster == last.holdsCluster && o.isLeader == last.isLeader && slices.Equal(o.peers, last.peers)
	if !last.isKnown || !isSameKey || !isSameCluster {
		k.Refresh()
	}
}

// Refresh makes Run examine the settings again, for example because the keys have changed. It does not block.
func (k *Keeper) Refresh() {
	parallel.Notify(k.wake)
}

// Current implements [Source].
func (k *Keeper) Current() (Settings, <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.current, k.changed
}

// lock locks k.busy, unless ctx is done.
func (k *Keeper) lock(ctx context.Context) error {
	if ctx.Err() != nil || k.busy.LockContext(ctx) != nil {
		return ctx.Err()
	}
	return nil
}

func (k *Keeper) newObservation(snap dcs.Snapshot, c *cluster.Cluster) observation {
	o := observation{isKnown: true, holdsCluster: c.Initialize.Valid() && !c.HasLeftThisDCS(),
		isLeader: c.Leader.Name == k.config.Member}
	o.item, _ = snap.Item(cluster.KeyProtected)
	for _, m := range c.Members {
		if isPeer := m.Name != k.config.Member && m.Pgregent != ""; isPeer && m.APIURL != "" {
			o.peers = append(o.peers, peer{url: m.APIURL, session: m.Session})
		}
	}
	return o
}

func (k *Keeper) read(ctx context.Context, timeout time.Duration) (observation, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	snap, err := k.config.DCS.ReadSnapshot(ctx)
	if err != nil {
		return observation{}, err
	}
	return k.newObservation(snap, new(cluster.FromSnapshot(snap))), nil
}

// write stores a document in the DCS, provided that the key is still as observed.
func (k *Keeper) write(ctx context.Context, ring keyring, o observation, d document) error {
	ctx, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	return k.config.DCS.Commit(ctx, dcs.Txn{
		If:   []dcs.Cond{{Key: cluster.KeyProtected, Version: o.item.Version}},
		Then: []dcs.Op{dcs.Put(cluster.KeyProtected, ring.seal(d))},
	})
}

// keyring returns the current keys. The error is ErrNoKey if there are none.
func (k *Keeper) keyring() (keyring, error) {
	if k.config.Keys == nil {
		return nil, ErrNoKey
	}
	keys, err := k.config.Keys()
	switch {
	case err != nil:
		return nil, err
	case len(keys) == 0:
		return nil, ErrNoKey
	}
	return newKeyring(keys, k.config.Scope)
}

// reconcile brings this member, its peers and the DCS to the newest settings. It reports whether nothing is left to retry.
func (k *Keeper) reconcile(ctx context.Context, o observation) (isSettled bool) {
	ring, err := k.keyring()
	isSettled = true
	k.unreadableErr = nil
	if err == nil {
		isSettled = k.findNewest(ctx, ring, o)
		k.acceptNewest()
		isSettled = k.repair(ctx, ring, o) && isSettled
	} else if isUnused := errors.Is(err, ErrNoKey) && o.item.Version == dcs.Absent; !isUnused {
		k.unreadableErr = err
	}
	k.certify(ctx, deriveTimeout)
	k.derive(ctx, deriveTimeout)
	k.publish()
	return isSettled && errors.Join(k.unreadableErr, k.deriveErr, k.certifyErr, k.saveErr) == nil
}

// learn records an authentic document, and returns the newest one.
func (k *Keeper) learn(d document) document {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.newest = newer(k.newest, d).keepingNotifications(k.newest)
	return k.newest
}

// findNewest learns the settings of the DCS and of the peers, and reports whether all peers have responded.
//
// Safety: the value in the DCS may be a replay of one that is newer than this member's, but not the newest. It must not
// be accepted before the peers have been asked.
func (k *Keeper) findNewest(ctx context.Context, ring keyring, o observation) bool {
	stored, _, _ := ring.open(o.item.Value) // repair deals with a value that cannot be opened.
	k.learn(stored)
	isComplete := k.exchangeWithPeers(ctx, ring, slices.Concat(o.peers, k.remembered))
	if o.isKnown {
		k.remembered = nil
	}
	if isComplete && len(o.peers) > 0 {
		k.saved.Peers = nil
		for _, p := range o.peers {
			k.saved.Peers = append(k.saved.Peers, p.url)
		}
	}
	return isComplete
}

// acceptNewest saves the newest known settings. They take effect even if they cannot be saved, because the alternative is to
// keep older ones.
func (k *Keeper) acceptNewest() {
	if d := k.learn(document{}); d.compare(k.accepted) > 0 {
		k.config.Log.Info("protected settings changed", "author", d.Author, "generation", d.Generation,
			"changed", strings.Join(changedNames(k.accepted.Settings, d.Settings), ", "))
		k.accepted, k.isDerived = d, false
	}
	k.save()
}

func (k *Keeper) save() {
	if k.accepted.exists() {
		k.saved.Scope, k.saved.Settings = k.config.Scope, k.accepted.text
		k.saveErr = k.saved.save(k.config.StateDir)
	}
}

// repair writes the accepted settings to the DCS unless it has them. It returns false if it must be tried again.
//
// Only the leader replaces a value that has another key. Members with different keys would otherwise overwrite each
// other's values forever, as they would in the middle of a replacement of the keys.
func (k *Keeper) repair(ctx context.Context, ring keyring, o observation) bool {
	stored, hasFirstKey, err := ring.open(o.item.Value)
	cause := ""
	switch {
	case o.item.Version == dcs.Absent:
		cause = "the key was missing"
	case err != nil:
		k.unreadableErr = err
		if o.isLeader && errors.Is(err, errCannotOpen) {
			cause = err.Error()
		}
	case stored.compare(k.accepted) < 0:
		cause = "the value was older"
	case !hasFirstKey && o.isLeader:
		cause = "the cluster's key was replaced"
	}
	if cause == "" || !k.accepted.exists() || !o.holdsCluster {
		return true
	}
	if err := k.write(ctx, ring, o, k.accepted); err != nil {
		return errors.Is(err, dcs.ErrConflict) // The next observation shows the other write.
	}
	k.unreadableErr = nil
	k.config.Log.Info("wrote the protected settings to the DCS", "generation", k.accepted.Generation, "cause", cause)
	return true
}

func (k *Keeper) derive(ctx context.Context, timeout time.Duration) {
	if k.isDerived || k.config.Derive == nil || !k.accepted.exists() {
		return
	}
	call, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	derived, err := k.config.Derive(call, k.accepted.Settings)
	switch {
	case err == nil:
		k.isDerived, k.deriveErr = true, nil
		k.saved.Derived, k.saved.DerivedFrom = derived, k.accepted.Generation
		k.save()
	case ctx.Err() == nil:
		k.deriveErr = err
	}
}

// publish puts the accepted settings into effect, and reports the problems.
func (k *Keeper) publish() {
	k.config.Report(k.problems())
	if overlay := k.accepted.overlay(k.saved.Derived); k.accepted.exists() && !reflect.DeepEqual(overlay, k.applied) {
		k.applied = overlay
		k.config.Apply(overlay)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.derivedNames = pgsettings.Names(k.saved.Derived)
	if !reflect.DeepEqual(k.current, k.accepted.Settings) {
		k.current = k.accepted.Settings
		close(k.changed)
		k.changed = make(chan struct{})
	}
}

func (k *Keeper) problems() (found []problem.Problem) {
	if err := k.unreadableErr; err != nil {
		found = append(found, problem.Problem{Code: problemcode.ProtectedSettingsUnreadable,
			Cause:  "cannot read the protected settings in the DCS, so this member keeps its own: " + err.Error(),
			Remedy: "give all members the same cluster key and release; if they have them, find out who has written to the DCS"})
	}
	if err := k.deriveErr; err != nil {
		found = append(found, problem.Problem{Code: problemcode.ProtectedSettingsNotApplied, Subject: "derive",
			Cause:  "the PostgreSQL settings for the backups are out of date: " + err.Error(),
			Remedy: "correct the cause on that member; pgregent keeps retrying"})
	}
	if err := k.certifyErr; err != nil {
		found = append(found, problem.Problem{Code: problemcode.ProtectedSettingsNotApplied, Subject: CertificateNamesKey,
			Cause:  "failed to update the names in the member's certificate: " + err.Error(),
			Remedy: "correct the cause on that member; pgregent keeps retrying"})
	}
	if err := k.saveErr; err != nil {
		found = append(found, problem.Problem{Code: problemcode.ProtectedSettingsNotApplied, Subject: "save",
			Cause:  "failed to save the protected settings: " + err.Error(),
			Remedy: "check free space and permissions in the state directory; pgregent keeps retrying"})
	}
	return found
}
