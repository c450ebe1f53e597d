package demo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// chooseOSUserAndExecutable decides who runs the members, and from which executable. PostgreSQL refuses to run as root,
// so root uses the user postgres. If that user cannot execute this program, as in a build below /root, it gets a copy.
func (c *cluster) chooseOSUserAndExecutable() (err error) {
	if c.program, err = os.Executable(); err != nil || os.Geteuid() != 0 {
		return err
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return fmt.Errorf("PostgreSQL cannot run as root: run the demo as another user, or install PostgreSQL: %w", err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	c.user = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	if err := c.pgregentCommand("--version").Run(); errors.Is(err, fs.ErrPermission) {
		if err := c.copyPrograms(); err != nil {
			return err
		}
	}
	return os.Chown(c.dir, uid, gid)
}

func (c *cluster) copyPrograms() error {
	from, self := filepath.Dir(c.program), c.program
	c.program = filepath.Join(c.dir, "pgregent")
	err := copyProgram(self, c.program)
	for _, name := range []string{"pgregent-guard", "pgregent-etcd"} {
		err = errors.Join(err, copyProgram(filepath.Join(from, name), filepath.Join(c.dir, name)))
	}
	return err
}

func copyProgram(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	return atomicfile.WriteFrom(to, in, 0o755)
}
