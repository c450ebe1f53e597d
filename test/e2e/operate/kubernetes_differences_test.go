package operate

// objectDifference is an intentional difference from Patroni in a field of a Kubernetes object.
type objectDifference struct {
	place  string // regular expression for "situation: kind name field"
	theirs string // regular expression for Patroni's value; empty if absent
	ours   string
	why    string
}

// objectDifferences lists the intentional differences. An unused entry fails the test.
func objectDifferences() []objectDifference {
	return []objectDifference{
		{`.*: endpoints SCOPE lease/.*`, ``, `.*`, "the record that decides who leads"},
		{`.*: (endpoints|pods) \S+ pgregent(/.*)?`, ``, `.*`,
			"versions and sessions, which the contract of our stores has and Kubernetes lacks"},
		{`.*: endpoints SCOPE-sessions.*`, ``, `.*`, "the same: a member whose program has died leaves the list"},
		{`.*: endpoints \S+ control-plane.alpha.kubernetes.io/leader`, ``, `""`,
			"Kubernetes deletes Endpoints without a Service when its controllers start, but not those with this annotation"},
		{`.*: services SCOPE-config.*`, `there|SCOPE`, ``,
			"Patroni's way to the same end: it takes a right to make Services, and covers this object alone"},
		{`.*: endpoints SCOPE subsets/0/addresses/0/targetRef/resourceVersion`, `"\d+"`, ``,
			"which version the Pod had tells nobody anything: its uid is there"},
		{`.*: pods \S+ status/version`, `"4\.1\.\d+"`, `"4\.1\.0"`, "the protocol level that we speak"},
		{`.*: pods \S+ status/pgregent`, ``, `".+"`, "our own version"},
		{`.*: pods \S+ status/problems/\d`, ``, `".+"`, "what needs an operator's eye"},
	}
}
