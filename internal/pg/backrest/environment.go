package backrest

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// fixedVariables make pgBackRest behave alike on all members. It forms the labels of backups from the local time, and its
// messages are parsed. The umask needs no such care, because pgBackRest sets its own.
var fixedVariables = []string{"TZ=UTC", "LC_ALL=C"}

// inheritedVariables returns the shell patterns of the variables that pgBackRest inherits.
func inheritedVariables(isUserManaged bool) []string {
	patterns := []string{
		"PATH", "PWD", "HOME", "USER", "LOGNAME", "LD_LIBRARY_PATH",
		"LD_PRELOAD", "NSS_WRAPPER_*", // Containers give a name to an arbitrary user ID with these.
		"AWS_*", "AZURE_*", "GOOGLE_*", "SSL_CERT_*", "OPENSSL_*", "KRB5*", "*_PROXY", "*_proxy",
	}
	if isUserManaged { // PGBACKREST_* overrides the configuration file, and the repository may be on an SSH host.
		patterns = append(patterns, "PGBACKREST_*", "SSH_AUTH_SOCK")
	}
	return patterns
}

// environment returns the environment of pgBackRest, given that of this process.
func environment(environ []string, isUserManaged bool) []string {
	patterns := inheritedVariables(isUserManaged)
	return append(slices.DeleteFunc(slices.Clone(environ), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return !slices.ContainsFunc(patterns, func(pattern string) bool {
			matches, _ := path.Match(pattern, name) // The patterns are valid.
			return matches
		})
	}), fixedVariables...)
}

// EnvironmentScript returns a line of shell commands that set up the environment of [Run], for the commands that PostgreSQL runs.
// It contains no percent sign.
func EnvironmentScript(isUserManaged bool) string {
	return fmt.Sprintf(`for name in $(env | sed -n 's/^\([A-Za-z_][A-Za-z0-9_]*\)=.*/\1/p'); do `+
		`case $name in %s) ;; *) command unset "$name" 2>/dev/null ;; esac; done; export %s`,
		strings.Join(inheritedVariables(isUserManaged), "|"), strings.Join(fixedVariables, " "))
}
