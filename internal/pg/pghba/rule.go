package pghba

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Rule is one line of pg_hba.conf. It holds no secret, so members can exchange it.
type Rule struct {
	// Type is the connection type, such as hostssl.
	Type string `json:"type"`
	// Databases and Users hold names, keywords, groups, files and patterns. Only names that need quotes have them.
	Databases []string `json:"databases"`
	Users     []string `json:"users"`
	// Address is the address field as in the file.
	Address string `json:"address"`
	// Networks are the client addresses that match. It is empty if they are unknown, as for a host name.
	Networks []netip.Prefix `json:"networks,omitempty"`
	// Method is the authentication method. It is empty for a line whose effect is unknown, such as an include directive.
	Method string `json:"method,omitempty"`
	// Options stands for the method's options, which may hold passwords. Rules with the same options have the same number.
	Options int `json:"options,omitempty"`
}

// String returns the line without the method's options.
func (r Rule) String() string {
	if r.Method == "" {
		return r.Address
	}
	return strings.Join([]string{r.Type, strings.Join(r.Databases, ","), strings.Join(r.Users, ","), r.Address, r.Method}, " ")
}

// ParseHostRules returns the rules of hba that apply to TCP connections. interfaces are the addresses of the server's machine,
// each with the length of its subnet. They define samehost and samenet.
func ParseHostRules(hba string, interfaces []netip.Prefix) (rules []Rule) {
	options := []string{""}
	for line := range logicalLines(hba) {
		f := tokenize(line)
		if len(f) == 0 || f[0][0].text == "local" {
			continue
		}
		unknown := Rule{Type: "host", Databases: []string{"all", "replication"}, Users: []string{"all"},
			Address: joinFields(f[:min(len(f), 4)])}
		if len(f) < 5 || encryptionsByType[f[0][0].text] == nil {
			rules = append(rules, unknown)
			continue
		}
		address, rest := f[3][0].canonical("all", "samehost", "samenet"), f[4:]
		if _, err := netip.ParseAddr(address); err == nil && len(rest) > 1 {
			address, rest = address+" "+rest[0][0].text, rest[1:]
		}
		method := rest[0][0].text
		if !slices.Contains(methods, method) { // Any field can be read from a file.
			rules = append(rules, unknown)
			continue
		}
		text := joinFields(rest[1:])
		if !slices.Contains(options, text) {
			options = append(options, text)
		}
		rules = append(rules, Rule{Type: f[0][0].text,
			Databases: f[1].names("all", "sameuser", "samerole", "samegroup", "replication"), Users: f[2].names("all"),
			Address: address, Networks: parseNetworks(address, interfaces), Method: method, Options: slices.Index(options, text)})
	}
	return rules
}

// parseNetworks returns Rule.Networks for an address field, in which a space separates an address from its mask.
func parseNetworks(address string, interfaces []netip.Prefix) (networks []netip.Prefix) {
	switch address {
	case "all":
		return []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	case "samehost":
		for _, p := range interfaces {
			networks = append(networks, netip.PrefixFrom(p.Addr(), p.Addr().BitLen()))
		}
		return networks
	case "samenet":
		for _, p := range interfaces {
			networks = append(networks, p.Masked())
		}
		return networks
	}
	if p, err := netip.ParsePrefix(address); err == nil {
		return []netip.Prefix{p.Masked()}
	}
	host, maskText, _ := strings.Cut(address, " ")
	ip, _ := netip.ParseAddr(host)
	mask, _ := netip.ParseAddr(maskText)
	if ones, bits := net.IPMask(mask.AsSlice()).Size(); bits > 0 && bits == ip.BitLen() {
		return []netip.Prefix{netip.PrefixFrom(ip, ones).Masked()}
	}
	return nil
}

// surelyMatches reports whether the rule's address is known to match a.
func (r Rule) surelyMatches(a netip.Addr) bool {
	return slices.ContainsFunc(r.Networks, func(p netip.Prefix) bool { return p.Contains(a) })
}

// mayMatch reports whether the rule's address matches a, or cannot be evaluated.
func (r Rule) mayMatch(a netip.Addr) bool { return len(r.Networks) == 0 || r.surelyMatches(a) }
