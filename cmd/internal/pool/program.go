package pool

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// program is an installed PgBouncer.
type program struct {
	path         string
	major, minor int
	account      osproc.Attr // only UID and GID are set
}

// findProgram returns the PgBouncer at path or, if that is empty, the system's.
func findProgram(ctx context.Context, path string) (p program, err error) {
	// Debian installs it in /usr/sbin, which only root has in its PATH.
	if p.path, err = exec.LookPath(cmp.Or(path, "pgbouncer")); err != nil && path == "" {
		p.path, err = exec.LookPath("/usr/sbin/pgbouncer")
	}
	if err != nil {
		return p, fmt.Errorf("--pool needs PgBouncer; install the package pgbouncer, or pass its path with --pgbouncer: %w", err)
	}
	if p.path, err = filepath.Abs(p.path); err != nil {
		return p, err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	version, err := exec.CommandContext(ctx, p.path, "--version").Output()
	if err == nil {
		_, err = fmt.Sscanf(string(version), "PgBouncer %d.%d", &p.major, &p.minor)
	}
	if err != nil {
		return p, fmt.Errorf("%s does not report a version of PgBouncer; pass another path with --pgbouncer: %w", p.path, err)
	}
	if os.Geteuid() == 0 {
		p.account, err = unprivilegedAccount()
	}
	return p, err
}

// unprivilegedAccount returns the account that PgBouncer's package has created. A shared one, such as nobody, would let unrelated
// services read the passwords.
func unprivilegedAccount() (osproc.Attr, error) {
	for _, name := range []string{"pgbouncer", "postgres"} {
		if u, err := user.Lookup(name); err == nil {
			uid, uidErr := strconv.ParseUint(u.Uid, 10, 32)
			gid, gidErr := strconv.ParseUint(u.Gid, 10, 32)
			return osproc.Attr{UID: uint32(uid), GID: uint32(gid)}, errors.Join(uidErr, gidErr)
		}
	}
	return osproc.Attr{}, errors.New("PgBouncer refuses to run as root, and there is no account pgbouncer or postgres; " +
		"run the proxy as another user")
}

// giveOwnership makes PgBouncer's account the owner of a file that the proxy has created.
func (p program) giveOwnership(path string) error {
	if p.account.UID == 0 {
		return nil
	}
	return os.Chown(path, int(p.account.UID), int(p.account.GID))
}

// tracksPreparedStatements reports whether named prepared statements work in transaction mode.
func (p program) tracksPreparedStatements() bool { return p.major > 1 || p.minor >= 21 }

// overlooksFailedHandshakes reports whether a server login can remain in progress after its TLS handshake has failed
// (https://github.com/pgbouncer/pgbouncer/pull/796).
func (p program) overlooksFailedHandshakes() bool { return p.major == 1 && p.minor < 19 }

// run runs PgBouncer, and passes its output to the log. It kills it when ctx is done. The error is never nil.
func (p *process) run(ctx context.Context) error {
	// The kernel kills PgBouncer when this thread exits, so that a killed proxy leaves its port free for the next one.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	attr := p.program.account
	attr.DieWithParent = true
	attr.NewGroup = true // An interrupt from the terminal is for the proxy.
	cmd := exec.CommandContext(ctx, p.program.path, iniFile)
	cmd.Dir = p.dir
	cmd.Stdin = p.auth
	cmd.Env = []string{} // With NOTIFY_SOCKET, PgBouncer would report its own state as that of the proxy's unit.
	cmd.SysProcAttr = attr.SysProcAttr()
	output, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start PgBouncer: %w", err)
	}
	lastProblem := "it logged no error"
	limit := rate.Sometimes{First: 20, Interval: time.Second} // Any local user can make PgBouncer log a failed login.
	for lines := bufio.NewScanner(output); lines.Scan(); {
		// A line has the form "time [pid] LEVEL message". The level LOG describes every pause and every session of the console.
		_, message, found := strings.Cut(lines.Text(), "] ")
		if !found {
			message = lines.Text()
		}
		mayBeOverlooked := p.program.overlooksFailedHandshakes() && strings.HasPrefix(message, "WARNING TLS handshake error")
		if mayBeOverlooked && len(p.failedHandshakes) == 0 {
			p.failedHandshakes <- struct{}{}
		}
		if !strings.HasPrefix(message, "LOG ") {
			lastProblem = message
			attributes := []any{"message", message}
			if strings.Contains(message, "password authentication failed for user") {
				attributes = append(attributes, "remedy", "give the pool the role's current password, in PGPASSWORD or --pool-users; "+
					"if it has that, PostgreSQL's log names the cause, such as a password that has expired or is stored as an MD5 hash")
			}
			limit.Do(func() { p.Log.Warn("PgBouncer reports a problem", attributes...) })
		}
	}
	if _ = cmd.Wait(); cmd.ProcessState.ExitCode() <= 0 { // A signal has stopped it, so its last warning is not the reason.
		return fmt.Errorf("PgBouncer exited (%v)", cmd.ProcessState)
	}
	return fmt.Errorf("PgBouncer exited (%v): %s", cmd.ProcessState, lastProblem)
}
