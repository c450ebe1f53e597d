package keeper

import (
	"io"
	"sync"
)

const (
	smallChunk = 2 << 10
	largeChunk = 64 << 10
)

var largeChunks = sync.Pool{New: func() any { return new([largeChunk]byte) }}

// A chunkReader holds a large buffer only while its reads would fill a small one, so that an idle session needs little memory.
type chunkReader struct {
	source io.Reader
	small  [smallChunk]byte
	large  *[largeChunk]byte
	isBulk bool
}

// next returns some data, which is valid until the next call, or an error.
func (r *chunkReader) next() ([]byte, error) {
	buffer := r.small[:]
	if r.isBulk {
		if r.large == nil {
			r.large = largeChunks.Get().(*[largeChunk]byte)
		}
		buffer = r.large[:]
	} else if r.large != nil {
		largeChunks.Put(r.large)
		r.large = nil
	}
	n, err := io.ReadAtLeast(r.source, buffer, 1)
	r.isBulk = n == len(buffer)
	return buffer[:n], err
}
