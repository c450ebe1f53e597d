package pki

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"log/slog"
	"time"
)

// Renewer keeps a member's certificate valid. Its methods must not be called concurrently.
type Renewer struct {
	Dir Dir
	// Lifetime is the lifetime of new certificates. A certificate is renewed when less than half of it remains.
	Lifetime time.Duration
	// Request obtains a new certificate in PEM format from a data member. It is called only if Dir has no CA key.
	Request func(context.Context) ([]byte, error)
	Log     *slog.Logger
}

// renewalTimeout limits one attempt to renew or to reload.
const renewalTimeout = 30 * time.Second

// RenewIfDue renews the certificate if it is due, including when it has expired or its key was deleted.
func (r *Renewer) RenewIfDue(ctx context.Context) error {
	cert, err := r.Dir.LoadCertificate()
	if err != nil {
		return err
	}
	_, keyErr := tls.LoadX509KeyPair(r.Dir.CertPath(), r.Dir.KeyPath())
	// A certificate from the future was issued while the clock was wrong.
	if now := time.Now(); cert.NotAfter.Sub(now) > r.Lifetime/2 && cert.NotBefore.Before(now) && keyErr == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	if err := r.renew(ctx, cert); err != nil {
		return err
	}
	r.Log.Info("renewed the member's certificate", "file", r.Dir.CertPath())
	return nil
}

func (r *Renewer) renew(ctx context.Context, current *x509.Certificate) error {
	ca, err := r.Dir.LoadAuthority()
	if errors.Is(err, fs.ErrNotExist) {
		cert, err := r.Request(ctx)
		if err != nil {
			return err
		}
		return r.Dir.SaveCertificate(cert)
	}
	if err != nil {
		return err
	}
	id, err := IdentityOf(current)
	if err != nil {
		return err
	}
	return r.Dir.ReissueCertificate(ca, id, r.Lifetime)
}

// Run renews the certificate until ctx is canceled, and retries after errors. Whenever the certificate differs from the
// one that Run found at its start or last reloaded, it calls reload, which must put the files into effect.
func (r *Renewer) Run(ctx context.Context, reload func(context.Context) error) {
	// Polling follows the wall clock through suspensions and corrections, which a timer for the due date would not.
	tick := time.NewTicker(min(r.Lifetime/30, time.Minute))
	defer tick.Stop()
	loaded, _ := r.Dir.LoadCertificate() // if it is unreadable, RenewIfDue reports that
	for {
		if err := r.RenewIfDue(ctx); err != nil && ctx.Err() == nil {
			r.Log.Error("failed to renew the member's certificate; will retry", "file", r.Dir.CertPath(), "error", err)
		}
		if current, err := r.Dir.LoadCertificate(); err == nil && !current.Equal(loaded) {
			call, cancel := context.WithTimeout(ctx, renewalTimeout)
			if err := reload(call); err == nil {
				loaded = current
			} else if ctx.Err() == nil {
				r.Log.Error("failed to load the renewed certificate; will retry", "error", err)
			}
			cancel()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
