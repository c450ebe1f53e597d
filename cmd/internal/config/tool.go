package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// LoadForCLI loads the configuration for a command-line tool, which requires only a DCS and a scope. A non-empty
// storeURL, of the form [scheme://]host[:port][/namespace], replaces the file's DCS section as in patronictl.
func LoadForCLI(path, storeURL string, environ []string, custom ...CustomSection) (c *Config, warnings []string, err error) {
	tree, warnings, errs := loadTree(path, nil, environ, custom)
	if len(errs) > 0 {
		return nil, warnings, errors.Join(errs...)
	}
	if storeURL != "" {
		for _, name := range customDCSSectionNames(custom) {
			delete(tree, name)
		}
		if err := applyDCSURL(tree, storeURL); err != nil {
			return nil, warnings, err
		}
	}
	if errs := readSecretFiles(tree, true); len(errs) > 0 {
		return nil, warnings, errors.Join(errs...)
	}
	c, _ = buildConfig(tree, custom)
	if c.Scope == "" {
		return nil, warnings, errors.New("scope is missing: set it to the cluster name")
	}
	if err := c.checkOneDCS(); err != nil {
		return nil, warnings, err
	}
	return c, warnings, nil
}

// LoadWithoutSecrets is like LoadForCLI, but does not read the files that hold passwords, which may be lost.
func LoadWithoutSecrets(path string, environ []string, custom ...CustomSection) (*Config, error) {
	tree, _, errs := loadTree(path, nil, environ, custom)
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	c, _ := buildConfig(tree, custom)
	return c, c.checkOneDCS()
}

// defaultDCSPorts returns the default port of each DCS.
func defaultDCSPorts() map[string]int {
	return map[string]int{"etcd3": 2379, "consul": 8500, "zookeeper": 2181, "exhibitor": 8181}
}

func applyDCSURL(tree map[string]any, text string) error {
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
		for s, p := range defaultDCSPorts() {
			if p == port {
				scheme = s
			}
		}
	}
	standard, ok := defaultDCSPorts()[scheme]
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
	for _, s := range append(DCSSectionNames(), "etcd", "raft") {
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
