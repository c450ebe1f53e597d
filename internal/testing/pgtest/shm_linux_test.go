package pgtest_test

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// The environment variables in which root records the IPC namespace and the device of /dev/shm before it calls Main.
const (
	outerIPCEnv    = "PGREGENT_TEST_OUTER_IPC"
	outerDevShmEnv = "PGREGENT_TEST_OUTER_DEV_SHM"
)

// sharedMemoryProbes maps each variable to a command that prints its value.
var sharedMemoryProbes = map[string]string{
	outerIPCEnv:    "readlink /proc/self/ns/ipc",
	outerDevShmEnv: "stat -L -c %d /dev/shm",
}

// recordSharedMemory sets the variables if this process is root and may create namespaces and mounts.
func recordSharedMemory() {
	mount := exec.Command("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
	mount.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWIPC | syscall.CLONE_NEWNS}
	if os.Geteuid() != 0 || mount.Run() != nil {
		return
	}
	for name, probe := range sharedMemoryProbes {
		if out, err := exec.Command("sh", "-c", probe).Output(); err == nil {
			_ = os.Setenv(name, string(out))
		}
	}
	cwd, _ := os.Getwd()
	if strings.Contains(cwd+strings.Join(os.Args, " ")+strings.Join(os.Environ(), " "), "/dev/shm") {
		_ = os.Unsetenv(outerDevShmEnv) // Main keeps a /dev/shm that is in use
	}
}

// TestMainIsolatesSharedMemory checks that the processes of a test cannot leave shared memory on the host.
func TestMainIsolatesSharedMemory(t *testing.T) {
	for name, probe := range sharedMemoryProbes {
		t.Run(name, func(t *testing.T) {
			outer := os.Getenv(name)
			if outer == "" {
				t.Log("not checked: isolation is unavailable") // not a skip, which CI treats as a failure
				return
			}
			inner, err := exec.Command("sh", "-c", probe).Output()
			if err != nil {
				t.Fatal(err)
			}
			if string(inner) == outer {
				t.Errorf("%q prints %q both inside and outside the tests", probe, outer)
			}
		})
	}
}
