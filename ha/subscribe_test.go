package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
)

func TestSlowSubscriberIsToldOfGap(t *testing.T) {
	s := newSubscribers()
	received := s.add(t.Context())
	for range 2 * subscriptionBuffer {
		s.publish(events.Event{What: events.Decided})
	}
	for range subscriptionBuffer {
		require.Equal(t, events.Decided, (<-received).What)
	}
	s.publish(events.Event{What: events.Leads})
	s.close()
	require.Equal(t, events.Forgot, (<-received).What)
	require.Equal(t, events.Leads, (<-received).What)
	_, open := <-received
	require.False(t, open)
}
