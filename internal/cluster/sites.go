package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// CrossSiteMode is the value of synchronous_cross_site: which sites provide the synchronous standbys. Local and remote
// are relative to the leader's site.
type CrossSiteMode string

// Cross-site modes.
const (
	CrossSiteAny          CrossSiteMode = "" // the default, spelled any
	CrossSiteLocalOnly    CrossSiteMode = "local_only"
	CrossSiteRemoteOnly   CrossSiteMode = "remote_only"
	CrossSitePreferLocal  CrossSiteMode = "prefer_local"
	CrossSitePreferRemote CrossSiteMode = "prefer_remote"
	CrossSiteBalanced     CrossSiteMode = "balanced"
)

// Relaxed returns the mode that has the same preference as m but falls back to the other sites. It returns m if that
// excludes no site.
func (m CrossSiteMode) Relaxed() CrossSiteMode {
	switch m {
	case CrossSiteLocalOnly:
		return CrossSitePreferLocal
	case CrossSiteRemoteOnly:
		return CrossSitePreferRemote
	default:
		return m
	}
}

// parseCrossSiteMode returns the default and false if v is not a mode.
func parseCrossSiteMode(v any) (mode CrossSiteMode, ok bool) {
	text, _ := v.(string)
	switch mode = CrossSiteMode(strings.ToLower(text)); mode {
	case CrossSiteLocalOnly, CrossSiteRemoteOnly, CrossSitePreferLocal, CrossSitePreferRemote, CrossSiteBalanced:
		return mode, true
	}
	return CrossSiteAny, mode == "any"
}

// parseSiteName parses a string or, as in a member's configuration file, a whole number.
func parseSiteName(v any) (site string, ok bool) {
	if text, isText := v.(string); isText {
		return text, true
	}
	if _, err := strconv.ParseInt(pythonStr(v), 10, 64); err != nil {
		return "", false
	}
	return pythonStr(v), true
}

// parseFailoverMode parses the failover setting. It returns false twice if v is neither automatic nor manual.
func parseFailoverMode(v any) (manual, ok bool) {
	text, _ := v.(string)
	manual = strings.EqualFold(text, "manual")
	return manual, manual || strings.EqualFold(text, "automatic")
}

// Sites returns the sites that the members publish, in ascending order.
func (c *Cluster) Sites() []string {
	var sites []string
	for _, m := range c.Members {
		if m.Site != "" {
			sites = append(sites, m.Site)
		}
	}
	slices.Sort(sites)
	return slices.Compact(sites)
}

// MembersInSite returns the names of the members that publish the given site, in ascending order.
func (c *Cluster) MembersInSite(site string) []string {
	var names []string
	for _, m := range c.Members {
		if SameSite(m.Site, site) {
			names = append(names, m.Name)
		}
	}
	return names
}

// PreferredSiteWarning returns a warning if preferred_site names a site that no member publishes, and "" otherwise.
func (c *Cluster) PreferredSiteWarning() string {
	site := c.Config.PreferredSite
	if site == "" || len(c.MembersInSite(site)) > 0 {
		return ""
	}
	return fmt.Sprintf("no member is in preferred_site %q (the members' sites are: %s)", site,
		cmp.Or(strings.Join(c.Sites(), ", "), "none"))
}

// SiteSpellingWarning returns a warning if two sites differ only in case or surrounding white space, and "" otherwise.
// They count as two sites, so a standby next to the leader could pass for a remote one.
func (c *Cluster) SiteSpellingWarning() string {
	sites := c.Sites()
	for i, a := range sites {
		for _, b := range sites[i+1:] {
			if strings.EqualFold(strings.TrimSpace(a), strings.TrimSpace(b)) {
				return fmt.Sprintf("%q (%s) and %q (%s) differ only in case or white space, but count as two sites",
					a, strings.Join(c.MembersInSite(a), ", "), b, strings.Join(c.MembersInSite(b), ", "))
			}
		}
	}
	return ""
}

// LeaderIgnoresSites reports whether the leader is a Patroni member without a site, such as any of version 4.1.
func (c *Cluster) LeaderIgnoresSites() bool {
	leader, ok := c.Member(c.Leader.Name)
	return ok && leader.Pgregent == "" && leader.Site == ""
}

// SameSite reports whether a and b name the same site. Members without a site do not share one.
func SameSite(a, b string) bool { return a != "" && a == b }
