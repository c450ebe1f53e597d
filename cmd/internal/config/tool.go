package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// LoadTool loads the configuration for a command-line tool, which requires only a DCS and a scope. A non-empty
// storeURL, of the form [scheme://]host[:port][/namespace], replaces the file's DCS section as in patronictl.
func LoadTool(path, storeURL string, environ []string, custom ...CustomSection) (c *Config, warnings []string, err error) {
	tree, warnings, errs := loadTree(path, nil, environ, custom)
	if len(errs) > 0 {
		return nil, warnings, errors.Join(errs...)
	}
	if storeURL != "" {
		for _, name := range customStores(custom) {
			delete(tree, name)
		}
		if err := replaceStore(tree, storeURL); err != nil {
			return nil, warnings, err
		}
	}
	if errs := readSecretFiles(tree, true); len(errs) > 0 {
		return nil, warnings, errors.Join(errs...)
	}
	c, _ = build(tree, custom)
	if c.Scope == "" {
		return nil, warnings, errors.New("scope is missing: set it to the cluster name")
	}
	if err := c.checkStore(); err != nil {
		return nil, warnings, err
	}
	return c, warnings, nil
}

// storePorts returns the default port of each DCS.
func storePorts() map[string]int {
	return map[string]int{"etcd3": 2379, "consul": 8500, "zookeeper": 2181, "exhibitor": 8181}
}

func replaceStore(tree map[string]any, text string) error {
	if !strings.Contains(text, "//") {
		text = "//" + text
	}
	u, err := url.Parse(text)
	if err != nil {
		return fmt.Errorf("invalid DCS URL: %w", err)
	}
	port := 0
	if p := u.Port(); p != "" {
		if port, err = strconv.Atoi(p); err != nil {
			return fmt.Errorf("invalid port %q in the DCS URL", p)
		}
	}
	scheme := u.Scheme
	switch scheme {
	case "etcd": // API v2 is not supported; scripts that say etcd get v3
		scheme = "etcd3"
	case "":
		scheme = "etcd3"
		for s, p := range storePorts() {
			if p == port {
				scheme = s
			}
		}
	}
	standard, ok := storePorts()[scheme]
	if !ok {
		return fmt.Errorf("Unknown dcs scheme: %s", scheme)
	}
	if port == 0 {
		port = standard
	}
	host := u.Hostname()
	if host == "" {
		host = "localhost"
	}
	for _, s := range append(Stores(), "etcd", "raft") {
		delete(tree, s)
	}
	address := net.JoinHostPort(host, strconv.Itoa(port))
	switch scheme {
	case "zookeeper":
		tree[scheme] = map[string]any{"hosts": []any{address}}
	case "exhibitor":
		tree[scheme] = map[string]any{"hosts": []any{host}, "port": port}
	default:
		tree[scheme] = map[string]any{"host": address}
	}
	if p := strings.TrimSpace(u.Path); p != "" && p != "/" {
		tree["namespace"] = p
	}
	return nil
}
