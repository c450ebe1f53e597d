package setup

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// defaultUser is the account that PostgreSQL's packages create, and under which the systemd unit runs.
const defaultUser = "postgres"

// account is the operating system account that runs the member.
type account struct {
	// switches is set if the caller is root. Otherwise the account is the caller's, and the other fields are unset.
	switches   bool
	name, home string
	uid, gid   int
	groups     []int
}

func findAccount(name string) (account, error) {
	if os.Geteuid() != 0 {
		if current, err := user.Current(); name != "" && (err != nil || current.Username != name) {
			return account{}, fmt.Errorf("only root can run the member as another user; omit --user, or run this command as %s", name)
		}
		return account{}, nil
	}
	u, err := user.Lookup(cmp.Or(name, defaultUser))
	if err != nil {
		return account{}, fmt.Errorf("%w; install PostgreSQL, which creates the account %s, or name another with --user",
			err, defaultUser)
	}
	groups, err := u.GroupIds()
	if err != nil {
		return account{}, fmt.Errorf("find the groups of %s: %w", u.Username, err)
	}
	var ids []int
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.Atoi(text)
		if err != nil {
			return account{}, fmt.Errorf("parse the user and group IDs of account %s: %w", u.Username, err)
		}
		ids = append(ids, id)
	}
	if ids[0] == 0 {
		return account{}, errors.New("PostgreSQL cannot run as root; name another account with --user")
	}
	return account{switches: true, name: u.Username, home: u.HomeDir, uid: ids[0], gid: ids[1], groups: ids[2:]}, nil
}

// runAs calls f with the account's privileges. Root writes into the account's directories only this way,
// because the account could otherwise redirect the writes with symbolic links. The switch applies to the whole process,
// so runAs must not be nested or called concurrently, and f must not start programs.
func (a account) runAs(f func() error) (err error) {
	if !a.switches {
		return f()
	}
	gid := os.Getegid()
	defer func() { err = errors.Join(err, syscall.Seteuid(0), syscall.Setegid(gid)) }()
	if err := errors.Join(syscall.Setgroups(a.groups), syscall.Setegid(a.gid), syscall.Seteuid(a.uid)); err != nil {
		return fmt.Errorf("switch to the account %s: %w", a.name, err)
	}
	return f()
}

// switchToPermanently makes this process run as the account, with no way back.
func (a account) switchToPermanently() error {
	if !a.switches {
		return nil
	}
	err := errors.Join(syscall.Setgroups(a.groups), syscall.Setgid(a.gid), syscall.Setuid(a.uid))
	if err != nil {
		return fmt.Errorf("switch to the account %s: %w", a.name, err)
	}
	return nil
}

// applyToCommand makes cmd run under the account, and returns it.
func (a account) applyToCommand(cmd *exec.Cmd) *exec.Cmd {
	cmd.Dir = "/" // the account may have no access to the caller's directory
	if a.switches {
		credential := &syscall.Credential{Uid: uint32(a.uid), Gid: uint32(a.gid)}
		for _, group := range a.groups {
			credential.Groups = append(credential.Groups, uint32(group))
		}
		cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
		cmd.SysProcAttr.Credential = credential
	}
	return cmd
}

func ownerOf(info os.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// checkDirOwnership returns an error if dir has contents that another user controls, which could make the account run
// programs.
func (a account) checkDirOwnership(dir string) error {
	if empty, err := isEmptyDir(dir); err != nil || empty {
		return err
	}
	uid := os.Geteuid()
	if a.switches {
		uid = a.uid
	}
	info, err := os.Stat(dir)
	if err == nil && (ownerOf(info) != uid || info.Mode()&0o002 != 0) {
		err = fmt.Errorf("%s belongs to another user than the member's, or everyone can write to it; correct that, or "+
			"choose another directory with --dir", dir)
	}
	return err
}

// environ returns the environment of the daemon. PATRONI_* variables would override the configuration file, and root's
// variables may hold secrets that the account must not read.
func (a account) environ() []string {
	env := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		if a.switches {
			return !slices.Contains([]string{"PATH", "LANG", "TZ", "NOTIFY_SOCKET"}, name) && !strings.HasPrefix(name, "LC_")
		}
		return name == TokenEnv || name == AnnounceEnv || strings.HasPrefix(name, "PATRONI_")
	})
	if a.switches {
		env = append(env, "HOME="+a.home, "USER="+a.name, "LOGNAME="+a.name)
	}
	return env
}

// createPrivateDir creates a private directory for the account, or gives it an empty one. It leaves any other as it is.
func (a account) createPrivateDir(dir string) error {
	if !a.switches {
		return os.MkdirAll(dir, 0o700)
	}
	if empty, err := isEmptyDir(dir); err != nil || !empty {
		return err
	}
	if a.runAs(func() error { return errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o700)) }) == nil {
		return nil
	}
	// Another user who owns a parent could replace it with a symbolic link, and so take over any directory.
	for parent := filepath.Dir(dir); parent != "/"; parent = filepath.Dir(parent) {
		if info, err := os.Lstat(parent); err == nil && ownerOf(info) != 0 {
			return fmt.Errorf("%s cannot create %s, and root does not own %s; create the directory for that account", a.name,
				dir, parent)
		}
	}
	umask := syscall.Umask(0o022) // the account must be able to traverse new parents
	defer syscall.Umask(umask)
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.Lchown(dir, a.uid, a.gid)
}
