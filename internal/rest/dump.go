package rest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// dumpStallTimeout is how long either side of a dump waits for the other. It is generous because the client may be feeding a
// server that builds an index, and pg_dump is silent while it reads the catalogs.
const dumpStallTimeout = 15 * time.Minute

// OpenDump fetches a dump from the member at apiURL. A refusal is a *ResponseError. A read returns io.EOF only after the
// complete dump. The caller must close the result.
func (c *Client) OpenDump(ctx context.Context, apiURL string, r api.DumpRequest) (io.ReadCloser, error) {
	stream, err := c.openStream(ctx, apiURL, api.DumpPath, r, dumpStallTimeout)
	if err != nil {
		return nil, err
	}
	return &dumpBody{ReadCloser: stream}, nil
}

// dumpBody fails unless the response ends with api.DumpEnd. HTTP's framing is not enough, because a proxy may end a response
// properly after it has lost the member.
type dumpBody struct {
	io.ReadCloser
	tail []byte
}

func (d *dumpBody) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	d.tail = append(d.tail, p[max(0, n-len(api.DumpEnd)):n]...)
	d.tail = d.tail[max(0, len(d.tail)-len(api.DumpEnd)):]
	if errors.Is(err, io.EOF) && !bytes.Equal(d.tail, []byte(api.DumpEnd)) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("the dump is incomplete (the member's log may say why): %w", err)
	}
	return n, err
}
