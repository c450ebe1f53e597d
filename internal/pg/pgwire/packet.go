// Package pgwire finds the boundaries of the messages in PostgreSQL's frontend/backend protocol. Unlike pgx's pgproto3, it reads nothing
// ahead and never needs a whole message in memory, so a proxy can use it on a stream that it passes on.
package pgwire

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
)

// The codes that a packet has in place of a protocol version.
const (
	CancelRequestCode = 80877102
	SSLRequestCode    = 80877103
	GSSRequestCode    = 80877104
)

const (
	minPacketLength = 8
	maxPacketLength = 4 + 10000 // the length word and MAX_STARTUP_PACKET_LENGTH
	tlsHandshake    = 0x16      // the first byte of a connection with sslnegotiation=direct
)

// A Packet is a message with which a client opens a connection, or the first bytes of a direct TLS handshake.
type Packet []byte

// NewPacket returns the packet with the given code and contents.
func NewPacket(code uint32, body string) Packet {
	p := binary.BigEndian.AppendUint32(nil, uint32(minPacketLength+len(body)))
	return append(binary.BigEndian.AppendUint32(p, code), body...)
}

// ReadPacket reads one packet and nothing beyond it.
func ReadPacket(r io.Reader) (Packet, error) {
	p := make(Packet, minPacketLength)
	if _, err := io.ReadFull(r, p); err != nil {
		return nil, err
	}
	if p.IsDirectTLS() {
		return p, nil
	}
	length := binary.BigEndian.Uint32(p)
	if length < minPacketLength || length > maxPacketLength {
		return nil, fmt.Errorf("invalid length of startup packet: %d", length)
	}
	p = append(p, make(Packet, length-minPacketLength)...)
	_, err := io.ReadFull(r, p[minPacketLength:])
	return p, err
}

// HasCode reports whether p has the given request code or protocol version.
func (p Packet) HasCode(code uint32) bool {
	return !p.IsDirectTLS() && binary.BigEndian.Uint32(p[4:]) == code
}

// IsDirectTLS reports whether p is the start of a TLS handshake.
func (p Packet) IsDirectTLS() bool { return p[0] == tlsHandshake }

// IsCancel reports whether p is a CancelRequest.
func (p Packet) IsCancel() bool { return p.HasCode(CancelRequestCode) }

// IsEncryptionRequest reports whether p asks the server for TLS or GSSAPI encryption, which the server may decline.
func (p Packet) IsEncryptionRequest() bool {
	return p.HasCode(SSLRequestCode) || p.HasCode(GSSRequestCode)
}

// StartsEncryption reports whether the client wants the connection to be encrypted.
func (p Packet) StartsEncryption() bool { return p.IsDirectTLS() || p.IsEncryptionRequest() }

// The SQLSTATEs with which a server refuses a connection.
const (
	CannotConnectNow     = "57P03" // it is starting up or shutting down
	InvalidAuthorization = "28000" // pg_hba.conf rejects the client
)

// IsError reports whether response begins with an error that has the given SQLSTATE.
func IsError(response []byte, sqlstate string) bool {
	return bytes.HasPrefix(response, []byte("E")) && bytes.Contains(response, []byte("\x00C"+sqlstate+"\x00"))
}

// ErrorResponse returns that message. severity is ERROR or FATAL.
func ErrorResponse(severity, sqlstate, message string) []byte {
	fields := "S" + severity + "\x00V" + severity + "\x00C" + sqlstate + "\x00M" + message + "\x00\x00"
	return append(binary.BigEndian.AppendUint32([]byte("E"), uint32(4+len(fields))), fields...)
}
