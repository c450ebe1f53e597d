package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
)

func TestSlowSubscriberIsNotifiedOfGap(t *testing.T) {
	s := newSubscribers()
	received := s.add(t.Context())
	for range 2 * subscriptionBuffer {
		s.publish(events.Event{What: events.Decided})
	}
	for range subscriptionBuffer {
		require.Equal(t, events.Decided, (<-received).What)
	}
	s.publish(events.Event{What: events.BecamePrimary})
	s.closeAll()
	require.Equal(t, events.LogGap, (<-received).What)
	require.Equal(t, events.BecamePrimary, (<-received).What)
	_, open := <-received
	require.False(t, open)
}
