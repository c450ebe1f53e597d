package pgtest

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// CachingInitdb returns the path of a caching replacement for a version's initdb, which takes a second of CPU time per
// run. Use it in tests that need a cluster but do not test initdb. The real initdb runs once per set of arguments and
// test process; later calls copy its result and assign a new system identifier. The test binary must have called Main.
func CachingInitdb(t testing.TB, major string) string {
	t.Helper()
	real := filepath.Join(BinDir(t, major), "initdb")
	initdbTemplates.Lock()
	defer initdbTemplates.Unlock()
	if initdbTemplates.dir == "" {
		t.Fatal("postgrestest.Initdb needs a TestMain that calls Main")
	}
	dir := filepath.Join(initdbTemplates.dir, major)
	program := filepath.Join(dir, initdbName)
	if _, err := os.Lstat(program); err == nil {
		return program
	}
	self, err := os.Executable()
	if err = errors.Join(err, os.MkdirAll(dir, 0o700), os.Symlink(real, filepath.Join(dir, "real")),
		os.Symlink(self, program)); err != nil {
		t.Fatalf("postgrestest.Initdb: %v", err)
	}
	return program
}

// initdbName is the program name under which the test binary acts as initdb.
const initdbName = "initdb-or-copy"

// initdbTemplates holds the directory of the initdb replacement and its cached clusters. Main creates and removes it.
var initdbTemplates struct {
	sync.Mutex
	dir string
}

// withInitdbTemplateDir runs f with a temporary template directory.
func withInitdbTemplateDir(f func() int) (code int, err error) {
	dir, err := os.MkdirTemp("", "templates")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	initdbTemplates.Lock()
	initdbTemplates.dir = dir
	initdbTemplates.Unlock()
	return f(), nil
}

// initdbOrCopy is the main function of the initdb replacement.
func initdbOrCopy(program string, args []string) int {
	initdb := exec.Command(filepath.Join(filepath.Dir(program), "real"),
		args...) // the caller stops it
	if target, err := os.Readlink(initdb.Path); err == nil {
		initdb.Path = target
	}
	initdb.Stdout, initdb.Stderr = os.Stdout, os.Stderr
	data, template := initdbTemplatePaths(filepath.Dir(program), args)
	if data == "" {
		return exitCode(initdb.Run())
	}
	if _, err := os.Stat(template); err == nil {
		return exitCode(errors.Join(copyCluster(template, data), resetSystemID(data)))
	}
	if err := initdb.Run(); err != nil {
		return exitCode(err)
	}
	// Concurrent tests may race here. The rename publishes a template atomically, and the loser discards its copy.
	own := fmt.Sprintf("%s.%d", template, os.Getpid())
	if err := copyCluster(data, own); err != nil {
		return exitCode(err)
	}
	if os.Rename(own, template) != nil {
		return exitCode(os.RemoveAll(own))
	}
	return 0
}

// initdbTemplatePaths returns the target data directory and the cache path for these arguments, password and
// environment. Both are empty if the result cannot be cached, for example with an external WAL directory.
func initdbTemplatePaths(dir string, args []string) (data, template string) {
	same := sha256.New()
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		switch name {
		case "--pgdata":
			data = value
		case "--pwfile":
			password, err := os.ReadFile(value)
			if err != nil {
				return "", ""
			}
			fmt.Fprintf(same, "%q ", password)
		case "--waldir", "-X", "-D":
			return "", ""
		default:
			fmt.Fprintf(same, "%q ", arg)
		}
	}
	environ := os.Environ()
	slices.Sort(environ)
	fmt.Fprintf(same, "%q", environ)
	return data, filepath.Join(dir, fmt.Sprintf("%x", same.Sum(nil)[:8]))
}

func exitCode(err error) int {
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return max(exit.ExitCode(), 1)
	}
	fmt.Fprintln(os.Stderr, "postgrestest:", err)
	return 1
}

// copyCluster copies a data directory, preserving modes, to an empty or missing directory.
func copyCluster(from, to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	if out, err := exec.Command("cp", "-a", from+"/.", to).CombinedOutput(); err != nil {
		return fmt.Errorf("copy a cluster: %w: %s", err, out)
	}
	return nil
}

// resetSystemID assigns a new system identifier to a cluster that was never started. It updates pg_control, its
// checksum, and the headers of the used WAL segments.
func resetSystemID(data string) error {
	var id [8]byte
	_, _ = rand.Read(id[:]) // it never fails
	id[7] &= 0x7f           // some programs read it as a signed number
	path := filepath.Join(data, "global", "pg_control")
	control, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	crc := controlCRCOffset(control)
	if crc < 0 {
		return fmt.Errorf("%s has no checksum at the expected offset", path)
	}
	was := bytes.Clone(control[:8])
	copy(control, id[:])
	binary.NativeEndian.PutUint32(control[crc:], crc32.Checksum(control[:crc], crc32.MakeTable(crc32.Castagnoli)))
	if err := os.WriteFile(path, control, 0o600); err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(data, "pg_wal", "0*"))
	changed := 0
	for _, file := range files {
		written, fileErr := setWALSystemID(file, was, id[:])
		if err = errors.Join(err, fileErr); written {
			changed++
		}
	}
	if changed == 0 && err == nil {
		err = fmt.Errorf("no WAL file of %s has its system identifier", data)
	}
	return err
}

// setWALSystemID changes the system identifier of a WAL segment, unless the segment is unused.
func setWALSystemID(file string, from, to []byte) (written bool, err error) {
	const at = 24 // XLogLongPageHeaderData.xlp_sysid
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return false, err
	}
	existing := make([]byte, len(from))
	if _, err = f.ReadAt(existing, at); err == nil && bytes.Equal(existing, from) {
		_, err = f.WriteAt(to, at)
		written = true
	}
	return written, errors.Join(err, f.Close())
}

// controlCRCOffset returns the version-dependent offset of pg_control's CRC: the first word that equals the CRC of
// everything before it.
func controlCRCOffset(control []byte) int {
	table := crc32.MakeTable(crc32.Castagnoli)
	for at := 200; at+4 <= min(512, len(control)); at += 4 {
		if binary.NativeEndian.Uint32(control[at:]) == crc32.Checksum(control[:at], table) {
			return at
		}
	}
	return -1
}
