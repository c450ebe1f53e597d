package bundle

import (
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/pgregent/pgregent/internal/format/redact"
)

// maxLogBytes is how much of the end of each log a bundle contains.
const maxLogBytes = 1 << 20

// readTail returns the complete lines in the last maxLogBytes of a regular file.
func readTail(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() { // opening a pipe could block
		return "", &os.PathError{Op: "read", Path: path, Err: os.ErrInvalid}
	}
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	start := max(info.Size()-maxLogBytes, 0)
	data, err := io.ReadAll(io.NewSectionReader(f, start, maxLogBytes))
	text := string(data)
	if start > 0 {
		_, text, _ = strings.Cut(text, "\n")
	}
	return text, err
}

var (
	// serverLogLinePattern splits a line of PostgreSQL's log into its prefix, label and message.
	serverLogLinePattern = regexp.MustCompile(`^(.*?)\b([A-Z]+[1-5]?):  (.*)`)
	// statementMessagePattern matches the LOG messages that contain SQL or the value of a parameter.
	statementMessagePattern = regexp.MustCompile(`^(?:\w{5}: )?(?:duration: |statement: |execute |AUDIT: |parameter "[^"]*" changed to )`)
	// quotedTextPattern matches everything from the first quotation mark, because quoted values may contain more of
	// them.
	quotedTextPattern = regexp.MustCompile(`["'].*`)
)

// stripUserDataFromServerLog removes SQL and user data from PostgreSQL's log. It keeps the server's own messages, and
// drops statements, details, continuation lines and the output of commands, which can contain anything.
func stripUserDataFromServerLog(log string) string {
	var b strings.Builder
	for line := range strings.Lines(log) {
		parts := serverLogLinePattern.FindStringSubmatch(line)
		if parts == nil || line[0] == '\t' {
			continue
		}
		prefix, label, message := parts[1], parts[2], parts[3]
		switch label {
		case "LOG":
			if start := statementMessagePattern.FindString(message); start != "" {
				message = start + redact.Placeholder
			}
		case "ERROR", "WARNING": // these quote the input of clients
			message = quotedTextPattern.ReplaceAllString(message, redact.Placeholder)
		case "FATAL", "PANIC", "HINT":
		default:
			continue
		}
		b.WriteString(prefix + label + ":  " + message + "\n")
	}
	return b.String()
}
