package proxy

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
)

// Constants of PostgreSQL's frontend/backend protocol.
const (
	cancelRequestCode = 80877102
	sslRequestCode    = 80877103
	gssRequestCode    = 80877104
	minPacketLength   = 8
	maxPacketLength   = 4 + 10000 // the length word and MAX_STARTUP_PACKET_LENGTH
	tlsHandshake      = 0x16      // the first byte of a connection with sslnegotiation=direct
)

// A packet is a message with which a client opens a connection, or the first bytes of a direct TLS handshake.
type packet []byte

// readPacket reads one packet and nothing beyond it.
func readPacket(r io.Reader) (packet, error) {
	p := make(packet, minPacketLength)
	if _, err := io.ReadFull(r, p); err != nil {
		return nil, err
	}
	if p.isDirectTLS() {
		return p, nil
	}
	length := binary.BigEndian.Uint32(p)
	if length < minPacketLength || length > maxPacketLength {
		return nil, fmt.Errorf("invalid length of startup packet: %d", length)
	}
	p = append(p, make(packet, length-minPacketLength)...)
	_, err := io.ReadFull(r, p[minPacketLength:])
	return p, err
}

func (p packet) hasCode(code uint32) bool {
	return !p.isDirectTLS() && binary.BigEndian.Uint32(p[4:]) == code
}

func (p packet) isDirectTLS() bool { return p[0] == tlsHandshake }
func (p packet) isCancel() bool    { return p.hasCode(cancelRequestCode) }

// isEncryptionRequest reports whether p asks the server for TLS or GSSAPI encryption, which the server may decline.
func (p packet) isEncryptionRequest() bool {
	return p.hasCode(sslRequestCode) || p.hasCode(gssRequestCode)
}

func (p packet) startsEncryption() bool { return p.isDirectTLS() || p.isEncryptionRequest() }

// cannotConnectNow reports whether response is the error of a server that is starting up or shutting down.
func cannotConnectNow(response []byte) bool {
	return bytes.HasPrefix(response, []byte("E")) && bytes.Contains(response, []byte("\x00C57P03\x00"))
}

// fatalResponse returns an ErrorResponse message.
func fatalResponse(sqlstate, message string) []byte {
	fields := "SFATAL\x00VFATAL\x00C" + sqlstate + "\x00M" + message + "\x00\x00"
	return append(binary.BigEndian.AppendUint32([]byte("E"), uint32(4+len(fields))), fields...)
}
