package localconfig

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

// LocalHost returns the host for TCP connections to the local server. As in Patroni, that is localhost if the server
// listens there, and otherwise the first address.
func LocalHost(hosts []string) string {
	for _, h := range hosts {
		switch strings.ToLower(h) {
		case "*", "localhost", "0.0.0.0", "127.0.0.1":
			return "localhost"
		}
	}
	return hosts[0]
}

// ListenPort returns the port of a Config.Listen value, or 0 if the value is invalid.
func ListenPort(listen string) int {
	_, port, _ := SplitListen(listen)
	return port
}

// DefaultConnectAddress returns the Config.Connect that Patroni derives from a Config.Listen value, or "" if the value is
// invalid. For a wildcard address the host is localhost, which other machines cannot use.
func DefaultConnectAddress(listen string) string {
	hosts, port, err := SplitListen(listen)
	if err != nil || len(hosts) == 0 {
		return ""
	}
	return net.JoinHostPort(LocalHost(hosts), strconv.Itoa(port))
}

// SplitListen parses "host,host:port". An IPv6 address must be in brackets or have no port.
func SplitListen(s string) (hosts []string, port int, err error) {
	list, portText := s, "5432"
	if i := strings.LastIndexByte(s, ':'); i >= 0 && !strings.HasSuffix(s, "]") &&
		(strings.Count(s, ":") == 1 || s[max(i-1, 0)] == ']' || strings.ContainsAny(s, ",")) {
		list, portText = s[:i], s[i+1:]
	}
	if port, err = parsePort(portText); err != nil {
		return nil, 0, err
	}
	for host := range strings.SplitSeq(list, ",") {
		host = strings.Trim(strings.TrimSpace(host), "[]")
		if host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts, port, nil
}

// SplitHostPort parses "host:port".
func SplitHostPort(s string) (host string, port int, err error) {
	host, portText, err := net.SplitHostPort(s)
	if err != nil {
		return "", 0, fmt.Errorf("expected host:port: %w", err)
	}
	port, err = parsePort(portText)
	return host, port, err
}

func parsePort(text string) (int, error) {
	port, err := strconv.Atoi(text)
	if err != nil || port < 1 || port > 65535 {
		return 0, fmt.Errorf("invalid port %q: expected a number from 1 to 65535", text)
	}
	return port, nil
}

// ChoosePort returns preferred if that TCP port is free on host, and otherwise any free port.
func ChoosePort(host string, preferred int) (int, error) {
	l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(preferred)))
	if err != nil {
		l, err = net.Listen("tcp", net.JoinHostPort(host, "0"))
	}
	if err != nil {
		return 0, fmt.Errorf("find a free port: %w", err)
	}
	return l.Addr().(*net.TCPAddr).Port, l.Close()
}
