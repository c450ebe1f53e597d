package agent

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProblemsAreShownUntilTheyAreOver(t *testing.T) {
	p := problems{log: slog.New(slog.DiscardHandler)}
	require.Empty(t, p.all())
	p.set("disk", "the disk is full")
	p.set("config", "ttl cannot be used")
	p.set("disk", "the disk is full")
	require.Equal(t, []string{"ttl cannot be used", "the disk is full"}, p.all())
	p.set("config", "")
	p.set("never set", "")
	require.Equal(t, []string{"the disk is full"}, p.all())

	p.from("postgresql", map[string]string{"a": "a is refused", "b": "b is refused"})
	p.from("postgresql", map[string]string{"b": "b is refused"})
	require.Equal(t, []string{"the disk is full", "b is refused"}, p.all())
	p.from("postgresql", nil)
	require.Equal(t, []string{"the disk is full"}, p.all())
}
