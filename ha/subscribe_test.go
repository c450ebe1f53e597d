package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

func TestSlowSubscriberIsNotifiedOfGap(t *testing.T) {
	s := newSubscribers()
	received := s.add(t.Context())
	for range 2 * subscriptionBuffer {
		s.publish(events.Event{Kind: eventlog.Decided})
	}
	for range subscriptionBuffer {
		require.Equal(t, eventlog.Decided, (<-received).Kind)
	}
	s.publish(events.Event{Kind: events.BecamePrimary})
	s.closeAll()
	require.Equal(t, events.LogGap, (<-received).Kind)
	require.Equal(t, events.BecamePrimary, (<-received).Kind)
	_, open := <-received
	require.False(t, open)
}
