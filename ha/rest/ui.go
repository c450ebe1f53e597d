package rest

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"net/http"
	"strings"
	"sync"
)

// page is the web UI: a single HTML file with inline style and script and no external resources.
//
//go:embed ui.html
var page []byte

// pagePolicy returns the page's Content-Security-Policy. It allows only the page's own style and script, whatever a
// member name or an error message contains.
var pagePolicy = sync.OnceValue(func() string {
	hash := func(tag string) string {
		_, text, _ := strings.Cut(string(page), "<"+tag+">")
		text, _, _ = strings.Cut(text, "</"+tag+">")
		sum := sha256.Sum256([]byte(text))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return "default-src 'none'; script-src " + hash("script") + "; style-src " + hash("style") +
		"; img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
})

// ui handles GET /ui. It serves the page, or its data to clients that accept server-sent events.
func (a *API) ui(x *exchange) *textResponse {
	if strings.Contains(x.req.Header.Get("Accept"), eventStream) {
		return a.live(x)
	}
	h := x.w.Header()
	if x.req.URL.Path == "/ui/" { // the trailing slash would break the page's relative links
		h.Set("Location", "../ui")
		return x.status(http.StatusPermanentRedirect)
	}
	h.Set("Content-Security-Policy", pagePolicy())
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")
	h.Set("Vary", "Accept")
	return x.write(http.StatusOK, "text/html; charset=utf-8", page)
}
