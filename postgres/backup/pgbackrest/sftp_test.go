//go:build linux

package pgbackrest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// sftpLink passes requests on to the real server. If the file "cut" names a file, the connection fails for good right after
// that one has been removed.
const sftpLink = `import os, subprocess, sys
os.chdir(os.path.dirname(sys.argv[0]))
if os.path.exists("down"): sys.exit(1)
server = subprocess.Popen([sys.argv[1]], stdin=subprocess.PIPE, bufsize=0)
SSH_FXP_REMOVE = 13
while size := sys.stdin.buffer.read(4):
    request = sys.stdin.buffer.read(int.from_bytes(size, "big"))
    server.stdin.write(size + request)
    if request[0] == SSH_FXP_REMOVE and os.path.exists("cut") and request.endswith(open("cut", "rb").read()):
        os.rename("cut", "down")
        break
server.stdin.close()
server.wait()
`

// newSFTPRig returns a rig whose repository is on an OpenSSH server. pgBackRest 2.45 does not support that.
func newSFTPRig(t *testing.T) *rig {
	program, sshd := os.Getenv("PGREGENT_PGBACKREST"), os.Getenv("PGREGENT_SSHD")
	if program == "" || sshd == "" {
		pgtest.SkipOrFail(t, "the newest pgBackRest or sshd not found: run .ci/deps all")
	}
	r := newRig(t, program, nil)
	file := func(name string) string { return filepath.Join(r.base, name) }
	for _, key := range []string{"host", "id"} {
		r.run("ssh-keygen", "-q", "-t", "ecdsa", "-m", "PEM", "-N", "", "-f", file(key))
	}
	r.must(os.WriteFile(file("link.py"), []byte(sftpLink), 0o600))
	address := fmt.Sprint("127.0.0.1:", postgrestest.FreePort(t))
	server := exec.CommandContext(r.ctx, sshd, "-D", "-f", os.DevNull, "-oListenAddress="+address, "-oHostKey="+file("host"),
		"-oAuthorizedKeysFile="+file("id.pub"), "-oStrictModes=no", "-oPidFile=none",
		"-oSubsystem=sftp /usr/bin/python3 -S "+file("link.py")+" "+os.Getenv("PGREGENT_SFTP_SERVER"))
	r.must(server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // The test's context is canceled first.
	r.await("sshd accepts connections", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	account, err := user.Current()
	r.must(err)
	r.at.URL = "sftp://" + account.Username + "@" + address + file("repo")
	r.at.Options = map[string]string{"sftp-private-key-file": file("id"), "sftp-public-key-file": file("id.pub"),
		"sftp-host-key-check-type": "none", "io-timeout": "5"}
	r.repo = r.open(r.at)
	return r
}

func TestSFTPFileSurvivesAnInterruptedReplacement(t *testing.T) {
	r := newSFTPRig(t)
	r.must(r.repo.WriteFile(r.ctx, "manifest", []byte("0")))
	// Each interruption finds the repository as the previous one has left it.
	for i, step := range []struct{ removed, want string }{{"manifest", "0"}, {"manifest.copy", "2"}, {"manifest", "3"}} {
		r.must(os.WriteFile(filepath.Join(r.base, "cut"), []byte("/"+step.removed), 0o600))
		if r.repo.WriteFile(r.ctx, "manifest", fmt.Append(nil, i+1)) == nil {
			t.Fatalf("the replacement of %s was not interrupted", step.removed)
		}
		r.must(os.Remove(filepath.Join(r.base, "down")))
		if got, err := r.repo.ReadFile(r.ctx, "manifest"); err != nil || string(got) != step.want {
			t.Fatalf("after the removal of %s, ReadFile = %q, %v; want %q", step.removed, got, err, step.want)
		}
	}
	r.must(r.repo.RemoveFile(r.ctx, "manifest"))
	_, err := r.repo.ReadFile(r.ctx, "manifest")
	r.wantError("ReadFile after RemoveFile", err, backup.ErrNotFound)
}

func TestSFTPBackupExpiryAndRestore(t *testing.T) {
	r := newSFTPRig(t)
	r.startCluster()
	first := r.backup(true)
	second := r.backup(true)
	r.archive("CREATE TABLE t AS SELECT 1 AS n")
	r.must(r.repo.Expire(r.ctx, []string{first.Label}))
	if backups := r.catalog().Backups; len(backups) != 1 || backups[0] != second {
		t.Errorf("the remaining backups are %+v", backups)
	}
	if got := r.recover(second.Label).sql("SELECT n FROM t"); got != "1" {
		t.Errorf("the restored table has %q", got)
	}
}
