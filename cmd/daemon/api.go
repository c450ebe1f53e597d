package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/configfile"
	"github.com/pgregent/pgregent/internal/embedded"
	internalrest "github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/sys/inputfile"
)

// apiServer serves the node's REST API.
type apiServer struct {
	server        *http.Server
	api           rest.Handler
	log           *slog.Logger
	tlsConfig     atomic.Pointer[tls.Config] // nil for plain HTTP; a reload cannot turn TLS on or off
	appliedConfig config.RestAPI

	nextSigningKey func() string
}

// serveAPI listens on restapi.listen and serves in the background until stop is called. If joins is not nil, it
// handles the paths under join.PathPrefix, which have their own authentication.
func serveAPI(c *config.Config, node *ha.Node, joins http.Handler, nextSigningKey func() string, log *slog.Logger) (*apiServer, error) {
	r := c.RestAPI
	a := &apiServer{api: node.Handler(rest.Options{}), log: log, appliedConfig: r, nextSigningKey: nextSigningKey}
	apply, err := a.prepareReload(r)
	if err != nil {
		return nil, err
	}
	apply(context.Background())
	host, port, _ := net.SplitHostPort(r.Listen)
	if host == "*" {
		host = ""
	}
	l, err := net.Listen("tcp", net.JoinHostPort(host, port))
	if err != nil {
		return nil, fmt.Errorf("restapi.listen %q: %w; check that the port is free and that the address belongs to this machine; "+
			"if the machine's address has changed, run `pgregent member set-address`",
			r.Listen, err)
	}
	if r.CertFile != "" {
		l = tls.NewListener(l, internalrest.ReloadableTLSConfig(&a.tlsConfig))
	}
	a.server = rest.NewServer(a.api, log)
	a.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case a.isClientCARemoved(r):
			w.Header().Set("Connection", "close")
			http.Error(w, "the CA of the client certificate is no longer trusted", http.StatusForbidden)
		case joins != nil && strings.HasPrefix(r.URL.Path, join.PathPrefix):
			joins.ServeHTTP(w, r)
		default:
			a.api.ServeHTTP(w, r)
		}
	})
	if c.Embedded != nil {
		a.server.Handler = refuseRemovedMembers(*c.Embedded, embedded.NewRevocations(*c.Embedded).IsRevoked, a.server.Handler)
	}
	go func() {
		if err := a.server.Serve(l); err != nil && !errors.Is(err, http.ErrServerClosed) {
			log.Error("REST API server failed", "error", err)
		}
	}()
	return a, nil
}

// isClientCARemoved reports whether a reload has removed the CA that verified the request's connection. A client can keep
// a connection open indefinitely.
func (a *apiServer) isClientCARemoved(r *http.Request) bool {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return false
	}
	options := x509.VerifyOptions{Roots: a.tlsConfig.Load().ClientCAs, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	return !slices.ContainsFunc(r.TLS.VerifiedChains, func(chain []*x509.Certificate) bool {
		_, err := chain[len(chain)-1].Verify(options) // checks no signature if the CA is in the pool
		return err == nil
	})
}

// prepareReload loads the certificates, whose contents may have changed, and opens the audit log. Calling apply puts
// these files and the section's users, allowlists and headers into effect. Changing the listen address or turning TLS
// on or off needs a restart (config.Compare).
func (a *apiServer) prepareReload(r config.RestAPI) (apply func(context.Context), err error) {
	if was := a.appliedConfig; (was.CertFile == "") != (r.CertFile == "") {
		r.TLSOptions, r.ClientCert = was.TLSOptions, was.ClientCert
	}
	var certificates *tls.Config
	if r.CertFile != "" {
		if certificates, err = r.TLSOptions.Config(); err != nil {
			return nil, err
		}
	}
	o := r.ServerOptions()
	if r.CertFile != "" && r.CAFile != "" {
		if o.CACertificates, err = readCertificatesOnly(r.CAFile); err != nil {
			return nil, fmt.Errorf("restapi.cafile: %w", err)
		}
	}
	o.Log, o.NextSigningKey = a.log, a.nextSigningKey
	if o.Audit, err = openAuditLog(r.AuditLog); err != nil {
		return nil, err
	}
	return func(ctx context.Context) {
		a.appliedConfig = r
		a.tlsConfig.Store(certificates)
		a.api.Configure(ctx, o)
	}, nil
}

// readCertificatesOnly returns the certificates in a PEM file, without a private key that the file may also contain.
func readCertificatesOnly(name string) (certificates []byte, err error) {
	data, err := inputfile.ReadPEM(name)
	for block, remainder := pem.Decode(data); block != nil; block, remainder = pem.Decode(remainder) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	return certificates, err
}

func (a *apiServer) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if a.server.Shutdown(ctx) != nil {
		_ = a.server.Close()
	}
}

// openAuditLog opens the audit log, or returns nil if name is empty. Each reload reopens the file so that it can be
// rotated. The garbage collector closes the previous file once no request uses it.
func openAuditLog(name string) (io.Writer, error) {
	switch name {
	case "":
		return nil, nil
	case "stderr":
		return os.Stderr, nil
	}
	file, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("restapi.access.audit_log: %w", err)
	}
	return file, nil
}

// restClientOptions returns the options with which members and commands call the REST API, as the ctl section specifies
// them.
func restClientOptions(c configfile.Ctl) (rest.ClientOptions, error) {
	t, err := c.TLS()
	if err != nil {
		return rest.ClientOptions{}, err
	}
	return rest.ClientOptions{Username: c.Username, Password: c.Password, TLS: t, RequireTLS: c.RequireTLS}, nil
}
