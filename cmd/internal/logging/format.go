package logging

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-strftime"
)

// Format is a parsed log.format setting.
type Format struct {
	template string  // for plain text: a format for package fmt, with one verb per field
	fields   []field // in order of appearance
}

// field is an attribute of Python's LogRecord.
type field struct {
	attribute string
	jsonKey   string // its name in JSON
}

var defaultFormat, _ = ParseFormat("%(asctime)s %(levelname)s: %(message)s")

// placeholderPattern matches a conversion of Python's % operator, such as %(levelname)-8s, and any other percent sign.
var placeholderPattern = regexp.MustCompile(`%(?:\((\w+)\)([-+ 0#]*\d*(?:\.\d+)?)([sdif])|%)?`)

// ParseFormat parses log.format. The setting is a Python format string or, for JSON only, a list whose items are
// attribute names or mappings from an attribute name to the key that replaces it.
func ParseFormat(setting any) (Format, error) {
	var f Format
	switch setting := setting.(type) {
	case string:
		f.template = placeholderPattern.ReplaceAllStringFunc(setting, func(text string) string {
			match := placeholderPattern.FindStringSubmatch(text)
			attribute, flags, verb := match[1], match[2], match[3]
			if attribute == "" {
				return "%%"
			}
			f.fields = append(f.fields, field{attribute, attribute})
			if verb == "f" && attribute == "created" {
				return "%" + flags + "f"
			}
			return "%" + flags + "v"
		})
	case []any:
		for _, item := range setting {
			renames, ok := item.(map[string]any)
			if !ok {
				renames = map[string]any{fmt.Sprint(item): item}
			}
			for _, attribute := range slices.Sorted(maps.Keys(renames)) {
				f.fields = append(f.fields, field{attribute, fmt.Sprint(renames[attribute])})
			}
		}
	}
	if len(f.fields) == 0 {
		return Format{}, fmt.Errorf("%v has no field, such as %%(message)s", setting)
	}
	for _, field := range f.fields {
		if pythonAttributes[field.attribute] == nil {
			return Format{}, fmt.Errorf("%q is not a field; the fields are %s", field.attribute,
				strings.Join(slices.Sorted(maps.Keys(pythonAttributes)), ", "))
		}
	}
	return f, nil
}

// record is the log record from which the pythonAttributes are computed.
type record struct {
	slog.Record
	dateFormat string
}

var processStartedAt = time.Now()

// pythonAttributes holds the attributes of Python's LogRecord. Those that describe threads are constant.
var pythonAttributes = map[string]func(record) any{
	"asctime": func(r record) any {
		if r.dateFormat == "" {
			return r.Time.Format("2006-01-02 15:04:05,000")
		}
		return strftime.Format(r.dateFormat, r.Time)
	},
	"created":         func(r record) any { return float64(r.Time.UnixMicro()) / 1e6 },
	"filename":        func(r record) any { return filepath.Base(r.caller().File) },
	"funcName":        func(r record) any { return strings.TrimPrefix(filepath.Ext(r.caller().Function), ".") },
	"levelname":       func(r record) any { name, _ := pythonLevel(r.Level); return name },
	"levelno":         func(r record) any { _, number := pythonLevel(r.Level); return number },
	"lineno":          func(r record) any { return r.caller().Line },
	"message":         func(r record) any { return r.Message },
	"module":          func(r record) any { return strings.TrimSuffix(filepath.Base(r.caller().File), ".go") },
	"msecs":           func(r record) any { return r.Time.Nanosecond() / 1e6 },
	"name":            func(record) any { return "pgregent" },
	"pathname":        func(r record) any { return r.caller().File },
	"process":         func(record) any { return os.Getpid() },
	"processName":     func(record) any { return "MainProcess" },
	"relativeCreated": func(r record) any { return r.Time.Sub(processStartedAt).Milliseconds() },
	"thread":          func(record) any { return 0 },
	"threadName":      func(record) any { return "MainThread" },
}

func (r record) caller() runtime.Frame {
	frame, _ := runtime.CallersFrames([]uintptr{r.PC}).Next()
	frame.File = cmp.Or(frame.File, "unknown")
	return frame
}

// pythonLevel returns the name and number of a level in Python's logging module.
func pythonLevel(l slog.Level) (name string, number int) {
	switch {
	case l >= LevelCritical:
		return "CRITICAL", 50
	case l >= slog.LevelError:
		return "ERROR", 40
	case l >= slog.LevelWarn:
		return "WARNING", 30
	case l >= slog.LevelInfo:
		return "INFO", 20
	}
	return "DEBUG", 10
}
