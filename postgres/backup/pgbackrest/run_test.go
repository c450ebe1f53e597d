//go:build linux

package pgbackrest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/pgregent/pgregent/postgres/backup"
)

// backupInChildEnv makes the test binary take a backup. Its value is a childBackup in JSON.
const backupInChildEnv = "TEST_BACKUP_IN_CHILD"

type childBackup struct {
	Dir, DataDir, Program string
	Port                  int
	At                    backup.Location
}

func backupInChild(args string) int {
	var c childBackup
	if err := json.Unmarshal([]byte(args), &c); err != nil {
		panic(err)
	}
	tool := New(Config{Dir: c.Dir, DataDir: c.DataDir, Program: c.Program,
		ConnParams: func() map[string]string { return connParams(c.Port) }})
	repo, err := tool.Open(context.Background(), c.At)
	if err == nil {
		_, err = repo.Backup(context.Background(), backup.Options{Full: true})
	}
	fmt.Println("the backup has ended:", err)
	return 1
}

// backupProcesses returns the processes of the member's backup, and those of them that are workers.
func (r *rig) backupProcesses() (all, workers []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		cmdline, _ := os.ReadFile(file)
		if !strings.Contains(string(cmdline), r.tool.cfg.Dir+"/open") {
			continue
		}
		if strings.Contains(string(cmdline), testKey) {
			r.Errorf("a command line has the key: %q", cmdline)
		}
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		all = append(all, pid)
		if strings.Contains(string(cmdline), "backup:local") {
			workers = append(workers, pid)
		}
	}
	return all, workers
}

// suspendWorker waits until a backup has copied a file, and suspends its worker, which can then neither finish nor notice the
// death of its parent.
func (r *rig) suspendWorker() (pid int) {
	r.Helper()
	r.await("a worker copies files", func() bool {
		bundles, _ := filepath.Glob(filepath.Join(r.at.URL, "backup", stanza, "*F", "bundle", "*"))
		if len(bundles) == 0 {
			return false
		}
		_, workers := r.backupProcesses()
		if len(workers) > 0 {
			pid = workers[0]
		}
		return pid != 0
	})
	r.must(syscall.Kill(pid, syscall.SIGSTOP))
	return pid
}

func TestInterruptedBackupLeavesNoProcessAndIsNotResumed(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.startCluster()
		slow := r.at
		slow.Options = map[string]string{"compress-level": "19"}

		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		repo := r.open(slow)
		ended := make(chan error, 1)
		go func() {
			_, err := repo.Backup(ctx, backup.Options{Full: true})
			ended <- err
		}()
		worker := r.suspendWorker()
		priority, _ := syscall.Getpriority(syscall.PRIO_PROCESS, worker) // 20 minus the nice value
		ioPriority, _, _ := syscall.Syscall(syscall.SYS_IOPRIO_GET, 1, uintptr(worker), 0)
		if priority >= 20 || ioPriority != 2<<13|7 {
			t.Errorf("the worker has the nice value %d and the I/O priority %#x", 20-priority, ioPriority)
		}
		cancel()
		r.wantError("a canceled backup", <-ended, context.Canceled)
		if left, _ := r.backupProcesses(); len(left) > 0 {
			t.Fatalf("processes outlive the canceled backup: %v", left)
		}
		aborted, _ := filepath.Glob(filepath.Join(r.at.URL, "backup", stanza, "*F"))
		r.must(os.RemoveAll(aborted[0]))

		args, _ := json.Marshal(childBackup{r.tool.cfg.Dir, r.dataDir, program, r.port, slow})
		self, err := os.Executable()
		r.must(err)
		child := exec.CommandContext(r.ctx, self)
		child.Env = append(os.Environ(), backupInChildEnv+"="+string(args))
		child.Stdout = os.Stdout
		r.must(child.Start())
		r.suspendWorker()
		r.must(child.Process.Kill())
		_ = child.Wait()
		r.await("the processes of the killed agent have exited", func() bool {
			left, _ := r.backupProcesses()
			return len(left) == 0
		})

		aborted, _ = filepath.Glob(filepath.Join(r.at.URL, "backup", stanza, "*F"))
		if b := r.backup(true); b.Label == filepath.Base(aborted[0]) {
			t.Errorf("the backup %s was resumed", b.Label)
		}
		if damage, err := r.open(r.at).Verify(r.ctx); len(damage) > 0 || err != nil {
			t.Errorf("Verify = %v, %v", damage, err)
		}
		if left, _ := filepath.Glob(filepath.Join(r.tool.cfg.Dir, "open", fmt.Sprint(child.Process.Pid, "-*"))); len(left) > 0 {
			t.Errorf("the configuration of the killed agent is left: %v", left)
		}
	})
}
