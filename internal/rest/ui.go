package rest

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"net/http"
	"strings"
	"sync"
)

// The sources of the status page.
var (
	//go:embed ui/index.html
	pageHTML string
	//go:embed ui/style.css
	pageStyle string
	//go:embed ui/app.js
	pageScript string
)

// statusPage returns the status page as a single document with inline style and script.
var statusPage = sync.OnceValue(func() []byte {
	inline := strings.NewReplacer("<style>", "<style>"+pageStyle, "<script>", "<script>"+pageScript)
	return []byte(inline.Replace(pageHTML))
})

// statusPageCSP returns the page's Content-Security-Policy. It allows only the page's own style and script, whatever a
// member name or an error message contains.
var statusPageCSP = sync.OnceValue(func() string {
	hash := func(text string) string {
		sum := sha256.Sum256([]byte(text))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return "default-src 'none'; script-src " + hash(pageScript) + "; style-src " + hash(pageStyle) +
		"; img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
})

// getUI handles GET /ui. It serves the page, or its data to clients that accept server-sent events.
func (a *API) getUI(x *exchange) *textResponse {
	if strings.Contains(x.req.Header.Get("Accept"), eventStreamContentType) {
		return a.streamUIEvents(x)
	}
	h := x.w.Header()
	if x.req.URL.Path == "/ui/" { // the trailing slash would break the page's relative links
		h.Set("Location", "../ui")
		return x.writeStatusCode(http.StatusPermanentRedirect)
	}
	h.Set("Content-Security-Policy", statusPageCSP())
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")
	h.Set("Vary", "Accept")
	return x.writeResponse(http.StatusOK, "text/html; charset=utf-8", statusPage())
}
