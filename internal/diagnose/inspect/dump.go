package inspect

import (
	"fmt"
	"os"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// CheckDumpIsComplete refuses a truncated file of `pgregent restore --table`.
func CheckDumpIsComplete(script *os.File) error {
	info, err := script.Stat()
	if err != nil {
		return err
	}
	tail := make([]byte, len(api.DumpEnd))
	if _, err := script.ReadAt(tail, info.Size()-int64(len(tail))); err != nil || string(tail) != api.DumpEnd {
		return fmt.Errorf("%s is not a complete file of pgregent restore --table: it does not end with %q", script.Name(), api.DumpEnd)
	}
	return nil
}
