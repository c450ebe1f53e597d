package promise

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// member responds as the member "b" that knows the nonce "secret", and counts its promises.
type member struct {
	promises          int
	request, response []byte // the last ones
}

func (m *member) post(_ context.Context, _ string, body []byte) (string, int, error) {
	r, err := Respond(body, "b", "secret", func(lease.Stamp, time.Duration) bool { m.promises++; return true })
	m.request = body
	m.response, _ = json.Marshal(r)
	return string(m.response), http.StatusOK, err
}

func TestOnlyTheHolderGetsPromises(t *testing.T) {
	var m member
	q := Request{To: "b", Epoch: 2, Counter: 7, Duration: time.Second, SentAt: time.Minute}
	_, err := Ask(t.Context(), m.post, "", "guess", q)
	require.ErrorIs(t, err, ErrRefused)
	_, err = Ask(t.Context(), m.post, "", "secret", Request{To: "c"})
	require.ErrorIs(t, err, ErrRefused)
	require.Zero(t, m.promises)

	until, err := Ask(t.Context(), m.post, "", "secret", q)
	require.NoError(t, err)
	require.Equal(t, time.Minute+lease.PromiseValidity(time.Second), until)

	q.SentAt++
	for name, respond := range map[string]func([]byte) []byte{
		"an earlier response": func([]byte) []byte { return m.response },
		"an echo":             func(request []byte) []byte { return request },
	} {
		_, err = Ask(t.Context(), func(_ context.Context, _ string, body []byte) (string, int, error) {
			return string(respond(body)), http.StatusOK, nil
		}, "", "secret", q)
		require.ErrorIs(t, err, ErrRefused, name)
	}
}

// A damaged request gets no promise other than the one that was asked for.
func TestDamagedRequests(t *testing.T) {
	var m member
	_, err := Ask(t.Context(), m.post, "", "secret", Request{To: "b", Epoch: 2, Counter: 7, Duration: time.Second})
	require.NoError(t, err)
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		body := append([]byte{}, m.request...)
		body[rng.IntN(len(body))] = byte(rng.UintN(128))
		_, _ = Respond(body, "b", "secret", func(stamp lease.Stamp, d time.Duration) bool {
			require.Equal(t, lease.Stamp{Epoch: 2, Counter: 7}, stamp, "%s", body)
			require.Equal(t, time.Second, d, "%s", body)
			return true
		})
	}
}
