package topology

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/security/clustertoken"
)

// The endpoint, and the content type of its stream.
const (
	Path        = "/topology"
	ContentType = "text/event-stream"
)

// A member sends a Keepalive every KeepaliveInterval, and a proxy reconnects after a silence of
// StallTimeout. The timeout is short because TCP backs off during a partition, and would deliver the news of a failover long
// after the network has recovered.
const (
	Keepalive         = ":\n"
	KeepaliveInterval = time.Second
	StallTimeout      = 2500 * time.Millisecond
)

// A proxy describes itself in the query parameters of its requests. It checks in with a request that is not a stream when its
// primary changes, and every CheckInInterval. A member ends the stream after CheckInTimeout, because TCP would take a quarter of
// an hour to find that the proxy's machine has failed.
const (
	ParamID      = "proxy"
	ParamName    = "name"
	ParamPrimary = "primary"

	CheckInInterval = 30 * time.Second
	CheckInTimeout  = 70 * time.Second
)

// A proxy that keeps sessions, or has a connection pool, sets ParamPool in the request for a stream. When it has paused its clients for a
// cutover, it checks in with the Snapshot.Cutover of that stream in ParamPaused. The leader waits for that for at most PauseTimeout.
//
// It acknowledges a Snapshot.Preparation in the same way, and checks in every PrepareCheckInInterval while that lasts. The leader waits
// at most PrepareTimeout, or longer if an operator has asked for the cutover, but not for a proxy that has been silent for PauseTimeout.
//
// ParamUnmoved is the number of sessions that a pause has not moved yet.
const (
	ParamPool    = "pool"
	ParamPaused  = "paused"
	ParamUnmoved = "unmoved"

	PauseTimeout           = 2 * time.Second
	PrepareTimeout         = 30 * time.Second
	PrepareCheckInInterval = PauseTimeout / 4
)

const (
	dataPrefix      = "data: "
	maxSnapshotSize = 1 << 20
)

// Event returns s as a server-sent event.
func (s Snapshot) Event() []byte {
	data, _ := json.Marshal(s) // A Snapshot holds only strings, integers and booleans.
	return fmt.Appendf(nil, "%s%s\n\n", dataPrefix, data)
}

// ReadStream calls receive for each snapshot in r. It returns the error that ends the stream, which is io.EOF if the member
// has closed it.
func ReadStream(r io.Reader, receive func(Snapshot) error) error {
	lines := bufio.NewReaderSize(r, 4096)
	var line []byte
	for {
		part, err := lines.ReadSlice('\n')
		line = append(line, part...)
		switch {
		case len(line) > maxSnapshotSize:
			return fmt.Errorf("a snapshot exceeds %d bytes", maxSnapshotSize)
		case err == bufio.ErrBufferFull: //nolint:errorlint // ReadSlice does not wrap it.
			continue
		case err != nil:
			return err
		}
		if data, ok := bytes.CutPrefix(line, []byte(dataPrefix)); ok {
			var s Snapshot
			if err := json.Unmarshal(data, &s); err != nil {
				return fmt.Errorf("malformed snapshot: %w", err)
			}
			if err := receive(s); err != nil {
				return err
			}
		}
		line = line[:0]
	}
}

const authorizationPrefix = "Bearer " + string(clustertoken.Proxy) + "."

// Authorization returns the Authorization header with which a proxy presents its token.
func Authorization(t clustertoken.Token) string {
	return authorizationPrefix + t.ID + "." + hex.EncodeToString(t.Secret())
}

// ParseAuthorization is the inverse of Authorization. ok is false if the header is not meant to hold a proxy token. A malformed
// token yields a secret that matches none.
func ParseAuthorization(header string) (id string, secret []byte, ok bool) {
	token, ok := strings.CutPrefix(header, authorizationPrefix)
	if !ok {
		return "", nil, false
	}
	id, encoded, _ := strings.Cut(token, ".")
	secret, _ = hex.DecodeString(encoded)
	return id, secret, true
}

// The defaults of proxy.Config, which the command line shows.
const (
	DefaultHold             = 30 * time.Second
	DefaultMaxLag           = 16 << 20
	DefaultReadDrainTimeout = 5 * time.Minute
	// DefaultKeptAddress is where "pgregent proxy" keeps the sessions of local clients.
	DefaultKeptAddress = "127.0.0.1:5431"
)
