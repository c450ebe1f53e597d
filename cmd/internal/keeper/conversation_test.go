package keeper

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

// inParts calls f for consecutive parts of data, of random lengths.
func inParts(random *rand.Rand, data []byte, f func(part []byte) bool) {
	for len(data) > 0 {
		n := min(len(data), 1+random.IntN(1<<random.IntN(17)))
		if !f(bytes.Clone(data[:n])) {
			return
		}
		data = data[n:]
	}
}

// send reports whether the conversation accepts data from the client.
func (c *conversation) send(data []byte) bool {
	for len(data) > 0 {
		n, err := c.fromClient(data)
		if err != nil {
			return false
		}
		data = data[n:]
	}
	return true
}

func newOfflineSession() (*session, *backend) {
	b := &backend{parameters: map[string]string{}, isReported: true}
	return &session{backend: b, parameters: map[string]string{}}, b
}

// randomRequest returns a request, and a response after which the transaction has the given status.
func randomRequest(random *rand.Rand, status byte) (request, response []byte) {
	// The filler looks like messages, so a parser that loses its place finds an end of the transaction.
	filler := strings.Repeat("Z\x01\x01\x01\x05I", random.IntN(1<<random.IntN(15)))
	row := &pgproto3.DataRow{Values: [][]byte{[]byte(strings.ReplaceAll(filler, "\x01", "\x00"))}}
	done, ready := &pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")}, &pgproto3.ReadyForQuery{TxStatus: status}
	switch random.IntN(4) {
	case 0:
		return encode(&pgproto3.Query{String: filler}), encode(row, &pgproto3.NoticeResponse{Message: filler}, done, ready)
	case 1:
		return encode(&pgproto3.Parse{Query: filler}, &pgproto3.Flush{}, &pgproto3.Bind{Parameters: row.Values}, &pgproto3.Execute{}, &pgproto3.Sync{}),
			encode(&pgproto3.ParseComplete{}, &pgproto3.BindComplete{}, row, done, ready)
	case 2:
		return encode(&pgproto3.Bind{}, &pgproto3.Execute{}, &pgproto3.Sync{}), encode(&pgproto3.ErrorResponse{Message: filler}, ready)
	}
	return encode(&pgproto3.FunctionCall{Function: 954, Arguments: row.Values}), encode(&pgproto3.FunctionCallResponse{}, ready)
}

// However the bytes arrive, the client gets exactly the server's, and the session is idle only after the last response of a transaction.
//
//make:test
func TestIdleOnlyBetweenTransactions(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		s, b := newOfflineSession()
		for range 10 {
			var requests, responses, received []byte
			var status byte
			for range 1 + random.IntN(3) {
				status = "IITE"[random.IntN(4)]
				request, response := randomRequest(random, status)
				requests, responses = append(requests, request...), append(responses, response...)
			}
			inParts(random, requests, func(part []byte) bool {
				require.True(t, s.talk.send(part))
				require.False(t, s.talk.isIdle(), "seed %d", seed)
				return true
			})
			inParts(random, responses, func(part []byte) bool {
				require.False(t, s.talk.isIdle(), "seed %d", seed)
				forClient, err := s.route(b, part)
				received = append(received, forClient...)
				return err == nil
			})
			require.True(t, bytes.Equal(responses, received), "seed %d", seed)
			require.Equal(t, status == 'I', s.talk.isIdle(), "seed %d", seed)
		}
	}
}

// isFramed reports whether data has no message with an invalid length. It is independent of pgwire.Splitter.
func isFramed(data []byte) bool {
	for len(data) >= 5 {
		length := int(int32(binary.BigEndian.Uint32(data[1:])))
		if length < 4 {
			return false
		}
		data = data[min(len(data), 1+length):]
	}
	return true
}

// FuzzMessages checks that no bytes from either side crash a parser, and that the outcome does not depend on how they arrive.
func FuzzMessages(f *testing.F) {
	random := rand.New(rand.NewPCG(0, 0))
	for seeds := 0; seeds < 12; {
		if request, response := randomRequest(random, 'I'); len(request)+len(response) < 500 {
			f.Add(request, response, uint8(seeds%2), uint64(seeds))
			seeds++
		}
	}
	f.Add(encode(&pgproto3.Parse{Name: "s", Query: "SELECT set_config($1, '', true); SET a.b = 1"},
		&pgproto3.Bind{PreparedStatement: "s", Parameters: [][]byte{[]byte("a.c")}}, &pgproto3.Close{ObjectType: 'S', Name: "s"}),
		encode(&pgproto3.ParameterStatus{Name: "a", Value: "b"}, &pgproto3.NotificationResponse{}, &pgproto3.ReadyForQuery{}), uint8(1), uint64(0))
	f.Add([]byte(pgwire.NewPacket(pgproto3.ProtocolVersion32+1, "user\x00a\x00_pq_.x\x00y\x00\x00")), []byte{}, uint8(0), uint64(0))
	f.Fuzz(func(t *testing.T, requests, responses []byte, ownSyncs uint8, seed uint64) {
		if packet, err := pgwire.ReadPacket(bytes.NewReader(requests)); err == nil {
			new(Keeper).sessionToCancel(packet)
			if startup, err := parseStartup(packet); err == nil {
				startup.negotiation()
			}
		}
		random := rand.New(rand.NewPCG(seed, 0))
		whole, wholeBackend := newOfflineSession()
		parts, partsBackend := newOfflineSession()
		wholeBackend.ownSyncs, partsBackend.ownSyncs = int(ownSyncs%3), int(ownSyncs%3)

		require.Equal(t, isFramed(requests), whole.talk.send(requests))
		inParts(random, requests, parts.talk.send)
		wholeOutput, err := whole.route(wholeBackend, bytes.Clone(responses))
		require.Equal(t, isFramed(responses), err == nil)
		if err != nil || !isFramed(requests) {
			return
		}
		var partsOutput []byte
		inParts(random, responses, func(part []byte) bool {
			forClient, err := parts.route(partsBackend, part)
			partsOutput = append(partsOutput, forClient...)
			return err == nil
		})
		require.Equal(t, whole.talk.isIdle(), parts.talk.isIdle())
		require.Equal(t, whole.talk.evidence, parts.talk.evidence)
		require.Equal(t, string(whole.talk.unnamed), string(parts.talk.unnamed))
		require.Equal(t, string(wholeBackend.own), string(partsBackend.own))
		if ownSyncs%3 == 0 {
			require.Equal(t, string(responses), string(wholeOutput))
			require.Equal(t, string(responses), string(partsOutput))
		}
	})
}
