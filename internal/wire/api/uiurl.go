package api

import "net/url"

// UIURL returns the URL of the web UI for a member's api_url, or "" if apiURL is not an HTTP URL.
func UIURL(apiURL string) string {
	u, err := url.Parse(apiURL)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return ""
	}
	at := u.ResolveReference(&url.URL{Path: "ui"})
	at.User = nil
	return at.String()
}
