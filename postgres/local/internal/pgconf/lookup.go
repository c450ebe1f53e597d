package pgconf

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// maxIncludeDepth is PostgreSQL's limit on nested configuration files.
const maxIncludeDepth = 10

// assignment matches a line that a person may have written, which can end in a comment.
var assignment = regexp.MustCompile(`^\s*([\w.]+)\s*=?\s*('(?:[^'\\]|\\.|'')*'|[^\s#]+)`)

// ReadWithIncludes returns the parameters that a configuration file and the files that it includes set. It skips
// unreadable files. Unlike postgres -C, it is fast enough for the critical path of a failover.
func ReadWithIncludes(path string) map[string]string {
	parameters := map[string]string{}
	readParametersInto(parameters, path, 0)
	return parameters
}

func readParametersInto(parameters map[string]string, path string, depth int) {
	content, err := os.ReadFile(path)
	if err != nil || depth > maxIncludeDepth {
		return
	}
	for line := range strings.Lines(string(content)) {
		match := assignment.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		name, value := strings.ToLower(match[1]), Unquote(match[2])
		included := fsutil.Resolve(filepath.Dir(path), value)
		switch name {
		case "include", "include_if_exists":
			readParametersInto(parameters, included, depth+1)
		case "include_dir":
			entries, _ := os.ReadDir(included)
			for _, e := range entries {
				if strings.HasSuffix(e.Name(), ".conf") && !strings.HasPrefix(e.Name(), ".") {
					readParametersInto(parameters, filepath.Join(included, e.Name()), depth+1)
				}
			}
		default:
			parameters[name] = value
		}
	}
}
