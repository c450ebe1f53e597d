package rest

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/security/clustertoken"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// A member that waits for the DCS before it runs must not answer that there are no backups, settings or tokens.
func TestRequestsBeforeProtectedSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewHandler(primaryNode(), Options{Username: "admin", Password: "secret"}).
			WithServices(Services{Protected: protected.NewKeeper(protected.Config{}), Backups: struct{ Backups }{}})
		tokenUser, _ := clustertoken.Token{ID: "3fa85f64"}.Login()
		for _, r := range []struct{ method, path, user string }{
			{"GET", api.BackupsPath, "admin"}, {"POST", "/protected", "admin"}, {"POST", "/reload", tokenUser},
		} {
			req, w := httptest.NewRequest(r.method, r.path, nil), httptest.NewRecorder()
			req.SetBasicAuth(r.user, "secret")
			a.ServeHTTP(w, req)
			require.Equal(t, http.StatusServiceUnavailable, w.Code, r)
			require.Contains(t, w.Body.String(), "the member is starting", r)
		}
	})
}
