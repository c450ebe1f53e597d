package postgrestest

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// reexecuted is the environment variable that marks a test binary re-executed by Main as the unprivileged user.
const reexecuted = "PGREGENT_TEST_REEXECUTED"

// Main runs the tests and returns the exit code. Call it from TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(postgrestest.Main(m)) }
//
// PostgreSQL refuses to run as root. When run as root, Main executes a copy of the test binary as an unprivileged user
// ($PGREGENT_TEST_USER, default postgres), with HOME and TMPDIR in a directory that this user owns. If TMPDIR is unset
// and /dev/shm has 4 GB free, that directory is in memory. For other users, and when fuzzing, the tests run in this
// process. The test process becomes a child subreaper, so that Server can wait for the backends of a killed postmaster.
//
// A coverage profile is copied back to the requested path. Other profiles are written only if the unprivileged user has
// permission.
func Main(m *testing.M) int {
	return mainAs(m, Privileges{}, nil)
}

// Privileges are what MainPrivileged gives to the unprivileged user.
type Privileges struct {
	Caps    []uintptr // ambient capabilities (Linux)
	Network bool      // a network namespace of its own, with the loopback interface up
	Cgroup  bool      // a cgroup v2 directory delegated to the user
}

// privilegedTests are the tests that MainPrivileged runs, and privilegedEnv is set in their environment.
const (
	privilegedTests = "^TestPrivileged"
	privilegedEnv   = "PGREGENT_TEST_PRIVILEGED"
)

// Privileged reports whether this process was started by MainPrivileged.
func Privileged() bool { return os.Getenv(privilegedEnv) != "" }

// MainPrivileged runs the tests whose names begin with TestPrivileged, with the given privileges. Call it before Main,
// which runs the others:
//
//	if os.Geteuid() == 0 {
//		if code := postgrestest.MainPrivileged(m, p); code != 0 {
//			os.Exit(code)
//		}
//	}
//	os.Exit(postgrestest.Main(m))
//
// It requires root and Linux. Privileged reports whether the current process was started this way.
func MainPrivileged(m *testing.M, p Privileges) int {
	p.Caps = append(p.Caps, unix.CAP_NET_ADMIN) // for the loopback interface, in its own namespace
	return mainAs(m, p, nil)
}

// MainWith is like Main but calls change on the command that re-executes the binary, for example to add ambient
// capabilities. change is not called if the tests run in this process.
func MainWith(m *testing.M, change func(*exec.Cmd)) int { return mainAs(m, Privileges{}, change) }

func mainAs(m *testing.M, p Privileges, change func(*exec.Cmd)) int {
	if filepath.Base(os.Args[0]) == initdbName {
		return initdbOrCopy(os.Args[0], os.Args[1:])
	}
	if os.Geteuid() != 0 || isFuzzing(os.Args[1:]) {
		if Privileged() {
			if err := LoopbackUp(); err != nil {
				fmt.Fprintln(os.Stderr, "postgrestest: the loopback interface:", err)
				return 2
			}
		} else if f := flag.Lookup("test.skip"); f != nil {
			flag.Parse() // parse first, or the command line would override this pattern
			_ = f.Value.Set(strings.TrimPrefix(f.Value.String()+"|"+privilegedTests, "|"))
		}
		if err := becomeSubreaper(); err != nil {
			fmt.Fprintln(os.Stderr, "postgrestest: become a child subreaper:", err)
			return 2
		}
		code, err := withTemplates(m.Run)
		if err != nil {
			fmt.Fprintln(os.Stderr, "postgrestest: create a template directory:", err)
			return 2
		}
		return code
	}
	if os.Getenv(reexecuted) != "" {
		fmt.Fprintln(os.Stderr, "postgrestest: still root after changing the user")
		return 2
	}
	code, err := runAsUser(p, change)
	if err != nil {
		fmt.Fprintln(os.Stderr, "postgrestest:", err)
		return 2
	}
	return code
}

// isFuzzing reports whether "go test -fuzz" is running this binary. The fuzzer must keep its user to write the corpus,
// and fuzz targets need no server.
func isFuzzing(args []string) bool {
	for _, arg := range args {
		name, value, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if name == "test.fuzzworker" || name == "test.fuzz" && value != "" {
			return true
		}
	}
	return false
}

// runAsUser runs a copy of this binary as the unprivileged user. The original is in a directory that only the user of
// "go test" can access.
func runAsUser(p Privileges, change func(*exec.Cmd)) (int, error) {
	cred, err := testUser()
	if err != nil {
		return 0, err
	}
	dir, err := os.MkdirTemp(fastTempDir(), "pgtest")
	if err != nil {
		return 0, fmt.Errorf("create a directory for the unprivileged user: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary := filepath.Join(dir, "test.bin")
	self, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = os.WriteFile(binary, self, 0o755)
	}
	if err != nil {
		return 0, fmt.Errorf("copy the test binary: %w", err)
	}
	if err := os.Chown(dir, int(cred.Uid), int(cred.Gid)); err != nil {
		return 0, fmt.Errorf("change the owner of %s to the unprivileged user: %w", dir, err)
	}
	profile, args := childArgs(os.Args[1:], filepath.Join(dir, "cover.out"))
	cmd := exec.Command(binary, args...) // "go test" has its own time-out
	cmd.Env = append(os.Environ(), reexecuted+"=1", "HOME="+dir, "TMPDIR="+dir)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = userAttr(cred)
	if len(p.Caps) > 0 {
		switch own := pattern(args); {
		case own == "":
			cmd.Args = append(cmd.Args, "-test.run="+privilegedTests)
		case !strings.Contains(own, "Privileged"):
			return 0, nil
		}
		cmd.Env = append(cmd.Env, privilegedEnv+"=1")
		done, err := privileged(cmd.SysProcAttr, p, cred)
		if err != nil {
			return 0, err
		}
		defer done()
	}
	if change != nil {
		change(cmd)
	}
	runtime.LockOSThread() // Pdeathsig fires when the forking thread exits
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	if err := copyProfile(filepath.Join(dir, "cover.out"), profile); err != nil {
		return 0, err
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return max(exit.ExitCode(), 1), nil
	}
	if err != nil {
		return 0, fmt.Errorf("run the tests as uid %d: %w", cred.Uid, err)
	}
	return 0, nil
}

// copyProfile copies the coverage profile to the requested path, if any.
func copyProfile(from, to string) error {
	data, err := os.ReadFile(from)
	if to == "" || err != nil {
		return nil
	}
	if err := os.WriteFile(to, data, 0o644); err != nil {
		return fmt.Errorf("copy the coverage profile back: %w", err)
	}
	return nil
}

// pattern returns the value of the flag -test.run.
func pattern(args []string) string {
	for i, arg := range args {
		name, value, ok := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if name == "test.run" && ok {
			return value
		}
		if name == "test.run" && i+1 < len(args) {
			return args[i+1]
		}
	}
	return ""
}

// testUser looks up the unprivileged user.
func testUser() (*syscall.Credential, error) {
	name := os.Getenv("PGREGENT_TEST_USER")
	if name == "" {
		name = "postgres"
	}
	u, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("PostgreSQL cannot run as root and there is no user %q (install PostgreSQL, or set PGREGENT_TEST_USER): %w", name, err)
	}
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("uid of %s: %w", name, err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("gid of %s: %w", name, err)
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

// childArgs removes the arguments that name files writable only by "go test", and redirects the coverage profile to
// cover. It returns the originally requested profile path.
func childArgs(args []string, cover string) (profile string, out []string) {
	for _, arg := range args {
		name, value, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		switch {
		case strings.HasPrefix(arg, "-") && (name == "test.testlogfile" || name == "test.gocoverdir"):
		case name == "test.coverprofile" && value != "":
			profile = value
			out = append(out, "-test.coverprofile="+cover)
		default:
			out = append(out, arg)
		}
	}
	return profile, out
}
