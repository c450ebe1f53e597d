package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// etcdV2Caution follows every remedy for etcd's API v2. Members on different APIs do not see each other's leader.
const etcdV2Caution = "API v2 and v3 have separate keys, so stop all members before you change the first one " +
	"(docs/etcd.md, \"Moving from API v2\")"

// errEtcdV2Section rejects the section etcd.
var errEtcdV2Section = errors.New(`etcd is not supported: it selects API v2; replace the line "etcd:" with "etcd3:" ` +
	"and keep the settings below it. " + etcdV2Caution)

// checkEtcdV2Variables returns an error that names the replacements of the PATRONI_ETCD_* variables, if there are any.
func checkEtcdV2Variables(environ []string) error {
	var renames []string
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		if setting, ok := strings.CutPrefix(name, "PATRONI_ETCD_"); ok && value != "" {
			renames = append(renames, name+" to PATRONI_ETCD3_"+setting)
		}
	}
	if len(renames) == 0 {
		return nil
	}
	slices.Sort(renames)
	return fmt.Errorf("the variables PATRONI_ETCD_* are not supported: they select API v2; rename %s. %s",
		strings.Join(renames, ", "), etcdV2Caution)
}
