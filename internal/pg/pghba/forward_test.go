package pghba

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	proxyAddress  = netip.MustParseAddr("10.0.0.2")
	clientAddress = netip.MustParseAddr("10.1.0.7")
)

func parseRules(lines string) []Rule {
	return ParseHostRules(strings.ReplaceAll(lines, "; ", "\n"), []netip.Prefix{netip.MustParsePrefix("10.0.0.1/24")})
}

func TestFindAdvantage(t *testing.T) {
	const anyone = "host all all all scram-sha-256"
	for _, c := range []struct{ name, hba, want string }{
		{"Default", "local all all peer; hostssl all all all scram-sha-256; hostssl replication r all scram-sha-256", ""},
		{"TrustedMembers", "host all all 10.0.0.0/24 trust; " + anyone, "host all all 10.0.0.0/24 trust"},
		{"Mask", "host all all 10.0.0.0 255.255.255.0 trust; " + anyone, "host all all 10.0.0.0 255.255.255.0 trust"},
		{"TrustedLoopback", "host all all 127.0.0.1/32 trust; " + anyone, ""},
		{"OtherHost", "host all all samehost trust; " + anyone, ""},
		{"SameSubnet", "host all all samenet trust; " + anyone, "host all all samenet trust"},
		{"Replication", anyone + "; host replication r 10.0.0.0/24 md5", "host replication r 10.0.0.0/24 md5"},
		{"BothInNetwork", "host all all 10.0.0.0/8 md5", ""},
		{"ClientOutsideNetwork", "host all all 10.0.0.0/16 md5", "host all all 10.0.0.0/16 md5"},
		{"ClientRejected", "host all postgres 10.1.0.0/16 reject; " + anyone, anyone},
		{"BothRejected", "host all u 10.1.0.0/16 reject; host all u 10.0.0.0/16 reject; " + anyone, ""},
		{"ClientNeedsTLS", "host all all 10.0.0.0/24 md5; hostssl all all all md5", "host all all 10.0.0.0/24 md5"},
		{"ClientNeedsCertificate", "hostssl all all 10.1.0.0/16 scram-sha-256 clientcert=verify-ca; " + anyone, anyone},
		{"ProxyIsStricter", "host all all 10.1.0.0/16 md5; " + anyone, ""},
		{"SameGroup", "host all +g 10.0.0.0/24 md5; host all +g 10.1.0.0/24 md5", ""},
		{"OtherGroup", "host all +g 10.0.0.0/24 md5; host all +h 10.1.0.0/24 md5", "host all +g 10.0.0.0/24 md5"},
		{"HostName", "host all all .example.com md5", "host all all .example.com md5"},
		{"Ident", "host all all all ident", "host all all all ident"},
		{"Include", "include_dir hba.d; " + anyone, "include_dir hba.d"},
		{"QuotedKeyword", `host all "all" 10.1.0.0/16 md5; host all all 10.0.0.0/24 md5`, "host all all 10.0.0.0/24 md5"},
	} {
		t.Run(c.name, func(t *testing.T) {
			rule, found := NewRules(parseRules(c.hba)).FindAdvantage(clientAddress, proxyAddress)
			require.Equal(t, c.want != "", found)
			require.Equal(t, c.want, rule.String())
		})
	}
}

// In each file, the first rule seems to hide the second from the proxy, but PostgreSQL reads it differently.
func TestQuotedNamesDoNotHideARule(t *testing.T) {
	for _, c := range [][2]string{
		{`"app,x" all all`, "app app"},
		{`"sameuser" all all`, "sameuser app"},
		{`"same"role all all`, "samerole app"},
		{`"a"ll all all`, "app app"},
		{`all "app,x" all`, "app app"},
		{`all "+ops" all`, "app +ops"},
		{`"@dbs" all all`, "@dbs app"},
		{`all "/^a,app" all`, "app app"},
		{`all "a""pp" all`, "app app"},
		{`all all "al"l`, "app app"},
		{"app,\\\r\nx other all", "app app"},
	} {
		hba := fmt.Sprintf("host %s scram-sha-256; host %s 10.0.0.0/24 trust", c[0], c[1])
		_, found := NewRules(parseRules(hba)).FindAdvantage(clientAddress, proxyAddress)
		assert.True(t, found, hba)
	}
}

func TestParseNames(t *testing.T) {
	rule := parseRules(`host "app", a"ll","all","replication","/a,b",x\` + "\n" + `y "replication","+g",+"g h" all md5`)[0]
	require.Equal(t, []string{"app", "all", `"all"`, `"replication"`, "/a,b", "xy"}, rule.Databases)
	require.Equal(t, []string{"replication", `"+g"`, "+g h"}, rule.Users)
}

func TestRestrictToUsersKeepsQuotes(t *testing.T) {
	hba := `host "a,b","sameuser" all all md5` + "\n" + `host all "all","+g","x,postgres" all trust`
	require.Equal(t, restrictionComment+`host "a,b","sameuser" "postgres" all md5`+"\n", RestrictToUsers(hba, []string{"postgres"}, ""))
}

func TestClientOnProxysMachineGainsOnlyByIdent(t *testing.T) {
	_, found := NewRules(parseRules("host all all .example.com trust")).FindAdvantage(proxyAddress, proxyAddress)
	require.False(t, found)
	_, found = NewRules(parseRules("host all all all ident")).FindAdvantage(proxyAddress, proxyAddress)
	require.True(t, found)
}

func TestRulesOmitOptions(t *testing.T) {
	rules := parseRules(`host all all all ldap ldapbindpasswd=hunter2; host "all" all all ldap ldapbindpasswd=hunter2`)
	text, err := json.Marshal(rules)
	require.NoError(t, err)
	require.NotContains(t, string(text), "hunter2")
}

// TestFindAdvantageMissesNothing compares random files with PostgreSQL's algorithm, applied to every login. The user a is in
// the group g, and only the proxy has the host name.
func TestFindAdvantageMissesNothing(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	methodFor := func(rules []Rule, l logins, from netip.Addr) string {
		for _, r := range rules {
			isOrdinary := l.database != "replication"
			matches := []bool{
				r.Type == "host" || (r.Type == "hostssl") == (l.encryption == "ssl"),
				slices.Contains(r.Databases, l.database) || r.Databases[0] == "all" && isOrdinary,
				slices.Contains(r.Users, l.user) || r.Users[0] == "all" || r.Users[0] == "+g" && l.user == "a",
				r.surelyMatches(from) || r.Address == "proxy.example.com" && from == proxyAddress,
			}
			if !slices.Contains(matches, false) {
				return r.Method
			}
		}
		return "reject"
	}
	for range 20000 {
		var hba string
		for range 1 + random.IntN(5) {
			hba += fmt.Sprintln(pick("host", "hostssl", "hostnossl"), pick("all", "all", "x", "x,y", "replication"),
				pick("all", "all", "a", "a,b", "+g"), pick("all", "10.0.0.0/24", "10.1.0.0/24", "proxy.example.com"),
				pick("trust", "md5", "md5", "gss", "reject"))
		}
		rules := parseRules(hba)
		if _, found := NewRules(rules).FindAdvantage(clientAddress, proxyAddress); found {
			continue
		}
		for _, encryption := range []string{"none", "ssl"} {
			for _, database := range []string{"x", "y", "z", "replication"} {
				for _, user := range []string{"a", "b", "c"} {
					l := logins{encryption, database, user}
					own, forwarded := methodFor(rules, l, clientAddress), methodFor(rules, l, proxyAddress)
					if !slices.Contains([]string{"reject", own}, forwarded) && own != "trust" {
						t.Fatalf("%v is authenticated by %s instead of %s:\n%s", l, forwarded, own, hba)
					}
				}
			}
		}
	}
}
