package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// secretFileSuffix turns the name of a secret setting into the name of the setting that reads it from a file.
const secretFileSuffix = "_file"

// secretSettings returns the paths of the settings that hold a password or token and can be read from a file.
func secretSettings() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(schema())), func(path string) bool {
		_, hasFile := schema()[path+secretFileSuffix]
		return !hasFile || path == "dns.key" // dns.key_file has a format of its own
	})
}

// readSecretFiles replaces each setting such as password_file by the setting it stands for. If forTool is set, it
// skips unreadable files with secrets that most commands do not need, so that they work for users who may not read them.
func readSecretFiles(tree map[string]any, forTool bool) (errs []error) {
	for _, path := range secretSettings() {
		file := Section(tree).Text(path + secretFileSuffix)
		if file == "" {
			continue
		}
		if Section(tree).Text(path) != "" {
			errs = append(errs, fmt.Errorf("%s and %[1]s%s are both set; remove one", path, secretFileSuffix))
			continue
		}
		secret, err := readPasswordFile(file)
		if err == nil && secret == "" {
			err = fmt.Errorf("%s is empty", file)
		}
		optional := forTool && (strings.HasPrefix(path, "postgresql.") || path == "restapi.keyfile_password")
		switch {
		case err == nil:
			setPath(tree, path, secret)
		case !optional:
			errs = append(errs, fmt.Errorf("%s%s: %w", path, secretFileSuffix, err))
		}
	}
	return errs
}
