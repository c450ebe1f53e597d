//go:build linux

package embeddeddcs

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// CreateCA begins the replacement of the cluster's CA. It creates a new CA, and writes one file for each member and
// witness into the new directory dir. It changes nothing in the cluster. All members must be running, and this one must
// be a data member.
//
// It returns the files that it has written, even after an error. They are secret. Copy each to its machine, and pass it to
// [Member.ApplyCAStep] there.
func (m *Member) CreateCA(ctx context.Context, dir string) (files []string, err error) {
	identities, err := m.identitiesToCertify(ctx, dir)
	if err != nil {
		return nil, err
	}
	replacements, err := pki.NewCAReplacements(m.Cluster(), identities, m.file.PKI.CertificateLifetime)
	if err != nil {
		return nil, withErrorClass(admin.ErrFailed, err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, newError(admin.ErrInvalid, "%w; name a new directory", err)
	}
	for _, name := range distinctNames(identities) {
		file := caReplacementPath(dir, name)
		text, err := json.Marshal(replacements[name])
		if err == nil {
			err = atomicfile.Write(file, text, 0o600)
		}
		if err != nil {
			return files, withErrorClass(admin.ErrFailed, err)
		}
		files = append(files, file)
	}
	return files, nil
}

// identitiesToCertify checks that a CA can be created in dir. It returns the identity in the certificate of every server,
// sorted by member.
func (m *Member) identitiesToCertify(ctx context.Context, dir string) (identities []pki.Identity, err error) {
	if m.file.PKI.Dir == "" {
		return nil, ErrNoPKI
	}
	if m.file.IsWitness() {
		return nil, newError(admin.ErrRejected, "a witness must not have the CA's key; run this command on a data member")
	}
	if _, err := os.Lstat(dir); err == nil {
		return nil, newError(admin.ErrInvalid, "%s exists; name a new directory", dir)
	}
	servers, err := m.inspectTLSServersWithRetry(ctx)
	if err != nil {
		return nil, err
	}
	for _, server := range servers {
		id, err := pki.IdentityOf(server.certificate)
		isOwn := err == nil && id.Name == server.member
		if !isOwn || join.CheckName("", id.Name) != nil { // The name becomes that of a file.
			return nil, newError(admin.ErrRejected, "%v has the certificate of %q, expected its own", server,
				server.certificate.Subject)
		}
		identities = append(identities, id)
	}
	return identities, nil
}

// distinctNames returns the names in a sorted list of identities, each once.
func distinctNames(identities []pki.Identity) (names []string) {
	for _, id := range identities {
		names = append(names, id.Name)
	}
	return slices.Compact(names)
}

func caReplacementPath(dir, member string) string { return filepath.Join(dir, member+".json") }
