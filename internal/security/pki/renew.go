package pki

import (
	"context"
	"crypto/tls"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/security/certrules"
	"github.com/pgregent/pgregent/internal/sys/parallel"
)

// Renewer keeps a member's certificate valid. It is safe for concurrent use.
type Renewer struct {
	dir      Dir
	lifetime time.Duration
	request  func(context.Context) ([]byte, error)
	log      *slog.Logger
	wake     chan struct{} // makes Run look at the certificate

	mu             sync.Mutex // held during a renewal
	clientNames    []string
	hasClientNames bool // SetClientNames has been called; until then, a renewal keeps the names of the certificate
}

// NewRenewer returns the Renewer of the certificate in dir. New certificates are valid for lifetime, and are renewed when less
// than half of it remains. request obtains one in PEM format from a data member; it is called only if dir has no CA key.
func NewRenewer(dir Dir, lifetime time.Duration, request func(context.Context) ([]byte, error), log *slog.Logger) *Renewer {
	return &Renewer{dir: dir, lifetime: lifetime, request: request, log: log, wake: make(chan struct{}, 1)}
}

// renewalTimeout limits one attempt to renew or to reload.
const renewalTimeout = 30 * time.Second

// RenewIfDue renews the certificate if it is due, including when it has expired or its key was deleted.
func (r *Renewer) RenewIfDue(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err := r.renewIfDue(ctx)
	return err
}

// SetClientNames makes names the Identity.ClientNames of a data member's certificate from now on. It renews the certificate
// if that has other names or is due, and reports whether it did.
func (r *Renewer) SetClientNames(ctx context.Context, names []string) (renewed bool, err error) {
	if names, err = certrules.ParseClientNames(names); err != nil {
		return false, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clientNames, r.hasClientNames = names, true
	if renewed, err = r.renewIfDue(ctx); renewed {
		parallel.Notify(r.wake)
	}
	return renewed, err
}

func (r *Renewer) renewIfDue(ctx context.Context) (renewed bool, err error) {
	cert, err := r.dir.LoadCertificate()
	if err != nil {
		return false, err
	}
	id, err := IdentityOf(cert)
	if err != nil {
		return false, err
	}
	if r.hasClientNames {
		id = id.withClientNames(r.clientNames)
	}
	_, keyErr := tls.LoadX509KeyPair(r.dir.CertPath(), r.dir.KeyPath())
	now := time.Now()
	// A certificate from the future was issued while the clock was wrong.
	isCurrent := cert.NotAfter.Sub(now) > r.lifetime/2 && cert.NotBefore.Before(now)
	hasNames := slices.Equal(id.ClientNames, clientNamesOf(cert))
	if isCurrent && hasNames && keyErr == nil {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	if err := r.renew(ctx, id); err != nil {
		return false, err
	}
	r.log.Info("renewed the member's certificate", "file", r.dir.CertPath(),
		"names", strings.Join(slices.Concat(id.Hosts, id.ClientNames), ","))
	return true, nil
}

func (r *Renewer) renew(ctx context.Context, id Identity) error {
	ca, err := r.dir.LoadAuthority()
	if errors.Is(err, fs.ErrNotExist) {
		cert, err := r.request(ctx)
		if err != nil {
			return err
		}
		return r.dir.SaveCertificate(cert)
	}
	if err != nil {
		return err
	}
	return r.dir.ReissueCertificate(ca, id, r.lifetime)
}

// Run renews the certificate until ctx is canceled, and retries after errors. Whenever the certificate differs from the
// one that Run found at its start or last reloaded, it calls reload, which must put the files into effect.
func (r *Renewer) Run(ctx context.Context, reload func(context.Context) error) {
	// Polling follows the wall clock through suspensions and corrections, which a timer for the due date would not.
	tick := time.Tick(min(r.lifetime/30, time.Minute))
	loaded, _ := r.dir.LoadCertificate() // if it is unreadable, RenewIfDue reports that
	for {
		if err := r.RenewIfDue(ctx); err != nil && ctx.Err() == nil {
			r.log.Error("failed to renew the member's certificate; will retry", "file", r.dir.CertPath(), "error", err)
		}
		if current, err := r.dir.LoadCertificate(); err == nil && !current.Equal(loaded) {
			call, cancel := context.WithTimeout(ctx, renewalTimeout)
			if err := reload(call); err == nil {
				loaded = current
			} else if ctx.Err() == nil {
				r.log.Error("failed to load the renewed certificate; will retry", "error", err)
			}
			cancel()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-r.wake:
		}
	}
}
