package pki

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParseClientNames(t *testing.T) {
	names, err := ParseClientNames([]string{"DB.example.com.", "db.example.com", "2001:DB8:0::5", "::ffff:10.0.0.5", "*.pg.test", "db"})
	require.NoError(t, err)
	require.Equal(t, []string{"*.pg.test", "10.0.0.5", "2001:db8::5", "db", "db.example.com"}, names)

	for _, name := range []string{"", "db:5432", "10.0.0.5/24", "10.0.0.256", "fe80::1%eth0", "a b", "a..b", "*", "*.com", "a.*.b", "bücher.test"} {
		_, err := ParseClientNames([]string{name})
		require.Error(t, err, name)
	}
	names = nil
	for i := range maxClientNames + 1 {
		names = append(names, fmt.Sprint("db", i))
	}
	_, err = ParseClientNames(names)
	require.Error(t, err)
}

func TestSetClientNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, _ := newMember(t)
		newRenewer := func() *Renewer { return NewRenewer(d, DefaultLifetime, nil, slog.New(slog.DiscardHandler)) }
		r := newRenewer()
		var reloads atomic.Int32
		ctx, stop := context.WithCancel(t.Context())
		go r.Run(ctx, func(context.Context) error { reloads.Add(1); return nil })
		set := func(names ...string) bool {
			synctest.Wait()
			renewed, err := r.SetClientNames(t.Context(), names)
			require.NoError(t, err)
			synctest.Wait()
			return renewed
		}
		requireValidFor := func(hosts ...string) {
			for _, host := range hosts {
				require.NoError(t, verify(t, d, host))
			}
		}

		require.False(t, set())
		names := []string{"db.example", "2001:db8::5", "*.pg.example", "10.0.0.1", "localhost"}
		require.True(t, set(names...))
		require.False(t, set(names...))
		require.EqualValues(t, 1, reloads.Load())
		requireValidFor("db.example", "2001:db8::5", "a.pg.example")
		stop()

		// A renewal keeps the names until it is given others, and so does a replacement of the CA.
		time.Sleep(DefaultLifetime + time.Hour) //nolint:forbidigo // in a synctest bubble
		r = newRenewer()
		require.NoError(t, r.RenewIfDue(t.Context()))
		requireValidFor("db.example")
		id, err := d.Identity()
		require.NoError(t, err)
		require.Equal(t, pg1.Hosts, id.Hosts)
		replacements, err := NewCAReplacements("demo", []Identity{id}, DefaultLifetime)
		require.NoError(t, err)
		require.True(t, set("other.example"))
		_, err = d.CheckReplacement(replacements["pg1"])
		require.NoError(t, err, "the names may change during a replacement")
		require.NoError(t, d.TrustNewCA(replacements["pg1"]))
		require.NoError(t, d.SwitchToNewCA(replacements["pg1"]))
		requireValidFor("db.example")
		require.NoError(t, r.RenewIfDue(t.Context()))
		requireValidFor("other.example")

		require.True(t, set())
		require.Error(t, verify(t, d, "db.example"))
		require.Error(t, verify(t, d, "other.example"))
		requireValidFor("db1.example", "10.0.0.1", "localhost")
	})
}
