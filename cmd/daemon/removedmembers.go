package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/embedded/embeddeddcs"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/promise"
)

// streamCheckInterval is how long a stream can outlive the membership of the witness that reads it.
const streamCheckInterval = 2 * time.Second

// refuseRemovedMembers refuses every request that comes with the certificate of a member that was removed from the embedded DCS.
func refuseRemovedMembers(c embedded.Config, isRevoked func(pki.Identity) bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Only its signature gets a request a promise, so its certificate does not matter: the guard sends none. The leader asks
		// several times a second, and a lookup would delay the response whenever etcd is slow.
		if r.Method == http.MethodPost && r.URL.Path == promise.Path {
			next.ServeHTTP(w, r)
			return
		}
		caller, isMember := memberIdentityOf(r)
		if isMember && isRevoked(caller) {
			http.Error(w, embedded.RefusalOfFormerMember(c, caller), http.StatusForbidden)
			return
		}
		if caller.Witness {
			ctx, cancel := context.WithCancel(r.Context())
			defer cancel()
			go cancelOnRevocation(ctx, cancel, isRevoked, caller)
			r = r.WithContext(ctx)
		}
		next.ServeHTTP(w, r)
	})
}

// memberIdentityOf returns the member whose verified certificate came with a request. ok is false if there is none, or if the
// operator has issued it.
func memberIdentityOf(r *http.Request) (id pki.Identity, ok bool) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return id, false
	}
	id, err := pki.IdentityOf(r.TLS.VerifiedChains[0][0])
	return id, err == nil
}

func cancelOnRevocation(ctx context.Context, cancel context.CancelFunc, isRevoked func(pki.Identity) bool, caller pki.Identity) {
	for osproc.Sleep(ctx, streamCheckInterval) == nil {
		if isRevoked(caller) {
			cancel()
		}
	}
}

// eraseSecretsIfRemoved erases the secrets of a stopped member that has learned of its removal. It returns the error with which that
// member refuses to start, and nil for any other member.
func (o Options) eraseSecretsIfRemoved(ctx context.Context, path string, environ []string, log *slog.Logger) error {
	m, err := embeddeddcs.Open(path, admin.LoadOptions{Environ: append([]string{}, environ...), Backends: o.Backends()})
	if err != nil {
		return nil
	}
	if erased, err := m.EraseSecrets(ctx, func() error { return eraseStateSecrets(m) }); err != nil {
		log.Warn("keeping the cluster's secrets on this removed member; the next start tries again", "error", err)
	} else if erased {
		log.Info("erased the cluster's secrets on this removed member")
	}
	return m.CheckNotMarkedRemoved()
}

// explainLoadError returns the error for a configuration that does not load. That of a removed member names erased files.
func (o Options) explainLoadError(ctx context.Context, path string, environ []string, errOut io.Writer, err error) error {
	log := slog.New(slog.NewTextHandler(errOut, nil))
	if removed := o.eraseSecretsIfRemoved(ctx, path, environ, log); removed != nil {
		log.Error("exiting after a fatal error", "error", removed)
		return exitNotMember
	}
	return fmt.Errorf("%s: %w", path, err)
}

// eraseStateSecrets deletes the copies of secrets that the agent keeps in its state directory.
func eraseStateSecrets(m *embeddeddcs.Member) error {
	stateDir := m.StateDir()
	settings, _, _ := protected.Export(stateDir, m.Cluster()) // Unreadable settings hold no usable key.
	entries, _ := os.ReadDir(stateDir)
	var errs []error
	for _, e := range entries {
		isPasswordFile, _ := filepath.Match("*pgpass*", e.Name())
		// An earlier release may have disabled backups while this member was down, and then forgot their key.
		isSpareSettings := e.Name() == protected.File && !settings.Backups.IsKeyUnsaved()
		if isPasswordFile || isSpareSettings || e.Name() == "pg_service.conf" || e.Name() == "pgbackrest" {
			errs = append(errs, os.RemoveAll(filepath.Join(stateDir, e.Name())))
		}
	}
	return errors.Join(errs...)
}
