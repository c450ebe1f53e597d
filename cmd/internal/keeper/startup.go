package keeper

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

const (
	// startupTimeout is how long a client may take to send its startup packet, and again its password. It is on the same machine.
	startupTimeout = 10 * time.Second
	// maxPasswordLength is PostgreSQL's PG_MAX_AUTH_TOKEN_LENGTH.
	maxPasswordLength = 65535
	// maxEncryptionRequests allows for one request for GSSAPI and one for TLS.
	maxEncryptionRequests = 2
	protocolViolation     = "08P01"
)

var errNoPassword = errors.New("the client has sent no valid password message")

// serve handles one connection, and closes it. packet is its first packet, or nil if that has not been read. isRefused says that the
// server refuses the client without TLS.
func (k *Keeper) serve(client net.Conn, packet pgwire.Packet, isRefused bool) {
	defer func() { _ = client.Close() }()
	var err error
	if packet == nil {
		packet, err = k.readStartupPacket(client)
	}
	var startup startupMessage
	switch {
	case errors.Is(err, io.EOF):
		return
	case err != nil:
	case packet.IsCancel():
		if s := k.sessionToCancel(packet); s != nil {
			s.cancelRequest()
		}
		return
	case packet.HasCode(statusRequestCode):
		k.sendStatus(client)
		return
	default:
		startup, err = parseStartup(packet)
	}
	if err != nil {
		_ = write(client, pgwire.ErrorResponse("FATAL", protocolViolation, "the pgregent proxy refuses the connection: "+err.Error()))
		return
	}
	k.newSession(client, startup).run(isRefused)
}

// readStartupPacket returns the first packet that is not a request for encryption.
func (k *Keeper) readStartupPacket(client net.Conn) (pgwire.Packet, error) {
	_ = client.SetReadDeadline(time.Now().Add(startupTimeout))
	defer func() { _ = client.SetReadDeadline(time.Time{}) }()
	defer context.AfterFunc(k.ctx, func() { _ = client.Close() })()
	for range maxEncryptionRequests + 1 {
		packet, err := pgwire.ReadPacket(client)
		if err != nil || !packet.StartsEncryption() {
			return packet, err
		}
		if packet.IsDirectTLS() || write(client, []byte("N")) != nil {
			break
		}
	}
	return nil, errors.New("this address does not offer encryption")
}

type startupMessage struct {
	version    uint32
	parameters map[string]string
	extensions []string // the protocol extensions that the client asks for, none of which is supported
}

func parseStartup(packet pgwire.Packet) (startupMessage, error) {
	m := startupMessage{version: binary.BigEndian.Uint32(packet[4:])}
	if m.version>>16 != 3 {
		return m, errors.New("only version 3 of the protocol is supported")
	}
	// pgproto3 refuses a minor version that it does not know, whereas a server negotiates.
	var decoded pgproto3.StartupMessage
	if err := decoded.Decode(append(binary.BigEndian.AppendUint32(nil, pgproto3.ProtocolVersion30), packet[8:]...)); err != nil {
		return m, err
	}
	m.parameters = decoded.Parameters
	for _, name := range slices.Sorted(maps.Keys(m.parameters)) {
		if strings.HasPrefix(name, "_pq_.") {
			m.extensions = append(m.extensions, name)
			delete(m.parameters, name)
		}
	}
	return m, nil
}

func (m startupMessage) user() string     { return m.parameters["user"] }
func (m startupMessage) database() string { return cmp.Or(m.parameters["database"], m.user()) }

func (m startupMessage) isReplication() bool {
	return !slices.Contains([]string{"", "false", "off", "no", "0"}, strings.ToLower(m.parameters["replication"]))
}

// An account is what pg_hba.conf can tell about a client of the proxy.
type account struct {
	user, database string
	isReplication  bool
}

func (m startupMessage) account() account { return account{m.user(), m.database(), m.isReplication()} }

// negotiation returns the message that must precede all others, or nil. Protocol 3.2 differs from 3.0 only in the cancel key, which the
// keeper issues itself. So the client may have either, whatever the server's version.
func (m startupMessage) negotiation() []byte {
	if m.version <= pgproto3.ProtocolVersion32 && m.extensions == nil {
		return nil
	}
	return encode(&pgproto3.NegotiateProtocolVersion{
		NewestMinorProtocol: min(m.version, pgproto3.ProtocolVersion32), UnrecognizedOptions: m.extensions})
}

// askPassword asks for the password in plain text, because the keeper needs it for every later login.
func askPassword(client net.Conn) (string, error) {
	_ = client.SetReadDeadline(time.Now().Add(startupTimeout))
	defer func() { _ = client.SetReadDeadline(time.Time{}) }()
	var header [5]byte
	if write(client, encode(&pgproto3.AuthenticationCleartextPassword{})) != nil {
		return "", errNoPassword
	}
	_, err := io.ReadFull(client, header[:])
	length := binary.BigEndian.Uint32(header[1:]) - 4
	if err != nil || header[0] != 'p' || length > maxPasswordLength {
		return "", errNoPassword
	}
	body := make([]byte, length)
	var message pgproto3.PasswordMessage
	if _, err := io.ReadFull(client, body); err != nil || message.Decode(body) != nil {
		return "", errNoPassword
	}
	return message.Password, nil
}

// encode returns messages that are known to be small.
func encode(messages ...pgproto3.Message) (data []byte) {
	for _, m := range messages {
		data, _ = m.Encode(data)
	}
	return data
}

// write sends a message of the keeper's own, which must not wait for a peer that does not read.
func write(conn net.Conn, data []byte) error {
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	defer func() { _ = conn.SetWriteDeadline(time.Time{}) }()
	_, err := conn.Write(data)
	return err
}
