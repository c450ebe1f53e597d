package pghba

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

var (
	connectionTypes = []string{"local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"}
	methods         = []string{"trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap",
		"radius", "cert", "pam", "bsd", "oauth"}
)

// CheckRule returns an error if PostgreSQL would reject a line of pg_hba.conf for its form. It does not check the options
// of the method. The error does not quote the line, which may hold a password.
func CheckRule(line string) error {
	f, isComplete, err := fieldsOfLine(line)
	if err != nil || isComplete {
		return err
	}
	if !slices.Contains(connectionTypes, f[0]) {
		return fmt.Errorf("the connection type must be one of %s", strings.Join(connectionTypes, ", "))
	}
	method := 3
	if f[0] != "local" && len(f) > 3 {
		method = 4
		if _, err := netip.ParseAddr(f[3]); err == nil {
			method = 5
			if _, err := netip.ParseAddr(strings.Join(f[4:min(5, len(f))], "")); err != nil {
				return errors.New("an IP address needs a prefix length, such as /32, or a mask")
			}
		} else if err := checkPrefix(f[3]); err != nil {
			return err
		}
	}
	switch {
	case len(f) <= method:
		return errors.New("expected TYPE DATABASE USER ADDRESS METHOD, without ADDRESS for the type local")
	case !slices.Contains(methods, f[method]):
		return fmt.Errorf("field %d must be an authentication method, such as scram-sha-256", method+1)
	case f[method] == "peer" && f[0] != "local":
		return errors.New("the method peer needs the type local")
	case f[method] == "cert" && f[0] != "hostssl":
		return errors.New("the method cert needs the type hostssl")
	case slices.ContainsFunc(f[method+1:], func(option string) bool { return !strings.Contains(option, "=") }):
		return errors.New("the options of a method must have the form NAME=VALUE")
	}
	return nil
}

// checkPrefix checks an address that has a prefix length. PostgreSQL also accepts abbreviated addresses, such as 10.0/16.
func checkPrefix(address string) error {
	host, _, hasLength := strings.Cut(address, "/")
	isAbbreviated := strings.Trim(host, "0123456789.") == "" && strings.Count(host, ".") < 3
	if _, err := netip.ParsePrefix(address); err != nil && hasLength && !isAbbreviated && !strings.Contains(host, "%") {
		return errors.New("the address must be a network, such as 10.0.0.0/8")
	}
	return nil
}

// CheckMapping is like CheckRule for a line of pg_ident.conf.
func CheckMapping(line string) error {
	f, isComplete, err := fieldsOfLine(line)
	if err == nil && !isComplete && len(f) < 3 {
		return errors.New("expected MAP SYSTEM-USER DATABASE-USER")
	}
	return err
}

// fieldsOfLine splits one line. isComplete reports that it is a comment or an include directive.
func fieldsOfLine(line string) (f []string, isComplete bool, err error) {
	if strings.ContainsAny(line, "\r\n\x00") || strings.HasSuffix(line, `\`) {
		return nil, false, errors.New("each entry must be exactly one line")
	}
	f = splitFields(line)
	return f, len(f) == 0 || len(f) == 2 && strings.HasPrefix(f[0], "include"), nil
}
