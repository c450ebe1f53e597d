package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The values are in the format of Patroni's development branch.
func TestSitesInKeys(t *testing.T) {
	const (
		member   = `{"state":"running","version":"4.1.0","site":"dc1"}`
		status   = `{"optime":5,"retain_slots":["a"],"current_site":"dc1"}`
		failover = `{"leader":"a","site":"dc2"}`
	)
	c := Decode([]Item{{Key: "members/a", Value: []byte(member)}, {Key: "members/b", Value: []byte(`{}`)},
		{Key: KeyStatus, Value: []byte(status)}, {Key: KeyFailover, Value: []byte(failover)}})
	require.Equal(t, []string{"dc1"}, c.Sites())
	require.Equal(t, []string{"a"}, c.MembersInSite("dc1"))
	require.Empty(t, c.MembersInSite(""))
	require.Equal(t, member, string(EncodeMember(c.Members[0])))
	require.Equal(t, status, string(EncodeStatus(c.Status)))
	require.Equal(t, failover, string(EncodeFailover(c.Failover)))
	require.Empty(t, decodeFailover(Key{}, []byte(`{"leader":"a","member":"b","site":"dc2"}`)).Site)
}

func TestSiteSettings(t *testing.T) {
	d := ParseDynamic(map[string]any{"synchronous_mode": true, "synchronous_cross_site": "Remote_Only", "failover": "manual"})
	require.Equal(t, CrossSiteRemoteOnly, d.SynchronousCrossSite)
	require.True(t, d.ManualFailover)
	require.Empty(t, d.Unusable)
	require.Len(t, ParseDynamic(map[string]any{"synchronous_cross_site": "remote", "failover": false}).Unusable, 2)
}

// A member's site may be written as a number, so preferred_site may be too.
func TestNumericPreferredSite(t *testing.T) {
	for _, raw := range []map[string]any{config(t, `{"preferred_site": 123}`), {"preferred_site": 123}} {
		require.Empty(t, ValidateChange(nil, raw))
		require.Equal(t, "123", ParseDynamic(raw).PreferredSite)
	}
	for _, text := range []string{`{"preferred_site": true}`, `{"preferred_site": 1.10}`, `{"preferred_site": ["a"]}`} {
		require.NotEmpty(t, ValidateChange(nil, config(t, text)), text)
	}
}
