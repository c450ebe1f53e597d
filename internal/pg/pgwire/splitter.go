package pgwire

import (
	"encoding/binary"
	"fmt"
)

const headerLength = 5 // the type and the length word

// MaxHead is how much of a message's body Piece.Head holds.
const MaxHead = 32 << 10

// A Splitter divides one direction of a session, after the startup packet, into messages. Its zero value is at the start of a message.
type Splitter struct {
	header    [headerLength]byte
	filled    int // how much of the current message's header has been seen
	remaining int // how much of its body has not
	head      []byte
}

// A Piece is a part of one message. Its slices are valid until the data that it was cut from changes.
type Piece struct {
	Type    byte
	Raw     []byte // as on the wire
	Body    []byte // the part of Raw that follows the header
	IsFirst bool
	IsLast  bool
}

// IsAtBoundary reports whether the last piece completed a message.
func (s *Splitter) IsAtBoundary() bool { return s.filled == 0 }

// Next returns the piece at the start of data, which must not be empty. After an error, the stream is unusable.
func (s *Splitter) Next(data []byte) (Piece, error) {
	isFirst, n := s.filled == 0, 0
	if s.filled < headerLength {
		n = copy(s.header[s.filled:], data)
		if s.filled += n; s.filled < headerLength {
			return Piece{Type: s.header[0], Raw: data, IsFirst: isFirst}, nil
		}
		length := int32(binary.BigEndian.Uint32(s.header[1:]))
		if length < 4 {
			return Piece{}, fmt.Errorf("invalid length of message %q: %d", s.header[0], length)
		}
		s.remaining = int(length) - 4
	}
	end := n + min(s.remaining, len(data)-n)
	if s.remaining -= end - n; s.remaining == 0 {
		s.filled = 0
	}
	return Piece{Type: s.header[0], Raw: data[:end], Body: data[n:end], IsFirst: isFirst, IsLast: s.remaining == 0}, nil
}

// Collect must be called for all pieces of a message, or for none. For the last one, it returns the start of the message's body. That
// is the whole body if it is shorter than MaxHead.
func (s *Splitter) Collect(p Piece) (head []byte) {
	if p.IsFirst && p.IsLast {
		return p.Body[:min(len(p.Body), MaxHead)]
	}
	s.head = append(s.head, p.Body[:min(len(p.Body), MaxHead-len(s.head))]...)
	if p.IsLast {
		head, s.head = s.head, nil
	}
	return head
}
