//go:build linux

package main

import (
	"crypto/rand"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

//go:embed boot.sh
var bootScript string

// The directories that all machines share.
const (
	sharedDir  = "/mnt/shared"
	backupsDir = "/mnt/backups"
	reportDir  = "/mnt/report"
)

// The packages in sharedDir. Without the option -previous-package, they are the same.
const (
	testedDeb   = "tested.deb"
	previousDeb = "previous.deb"
)

// machine is a Debian system with systemd, in namespaces of its own. The test's network namespace routes between the machines.
//
// Its commands may run concurrently with each other and with the other methods. The other methods must not run concurrently.
type machine struct {
	name    string
	number  int
	options *options
	disk    disk

	initPID atomic.Int64 // zero while the machine is off or booting
	exited  chan struct{}
	boots   int
}

func newMachine(o *options, name string, number int) *machine {
	dir := filepath.Join(o.scratch, name)
	return &machine{name: name, number: number, options: o, disk: disk{image: dir + ".img", dir: dir}}
}

func (m *machine) String() string  { return m.name }
func (m *machine) address() string { return fmt.Sprintf("10.%d.0.1", m.number) }
func (m *machine) isOn() bool      { return m.initPID.Load() != 0 }
func (m *machine) unit() string    { return "pgregent@" + m.name }

// port returns the name of the machine's link in the router. Like the cgroup, that of an earlier boot may still exist.
func (m *machine) port() string   { return fmt.Sprintf("%s-%d", m.name, m.boots) }
func (m *machine) cgroup() string { return filepath.Join(m.options.cgroup, m.port()) }

// install gives a machine that is off a new disk, boots it, and installs the package.
func (m *machine) install() error {
	if err := errors.Join(m.disk.format(), m.disk.mount()); err != nil {
		return err
	}
	id := make([]byte, 16)
	_, _ = rand.Read(id)
	err := errors.Join(
		os.MkdirAll(m.disk.dir+"/upper/etc", 0o755),
		os.Mkdir(m.disk.dir+"/work", 0o755),
		os.Mkdir(m.disk.dir+"/root", 0o755),
		os.WriteFile(m.disk.dir+"/upper/etc/hostname", []byte(m.name+"\n"), 0o644),
		os.WriteFile(m.disk.dir+"/upper/etc/machine-id", []byte(hex.EncodeToString(id)+"\n"), 0o644))
	if err == nil {
		err = m.boot()
	}
	if err == nil && m.options.pgBackRest != "" {
		err = m.run("ln", "-s", m.options.pgBackRest, "/usr/local/bin/pgbackrest")
	}
	if err != nil {
		return err
	}
	return errors.Join(m.installPackage(previousDeb), m.run("sync", "--file-system", "/"))
}

func (m *machine) installPackage(deb string) error {
	return m.run("dpkg", "--install", sharedDir+"/"+deb)
}

func (m *machine) powerOn() error {
	if err := m.disk.mount(); err != nil {
		return err
	}
	return m.boot()
}

func (m *machine) boot() error {
	m.boots++
	if err := os.Mkdir(m.cgroup(), 0o755); err != nil {
		return err
	}
	cgroup, err := os.Open(m.cgroup())
	if err != nil {
		return err
	}
	defer func() { _ = cgroup.Close() }()
	o := m.options
	cmd := exec.Command("unshare", "--cgroup", "bash", "-c", bootScript, "boot.sh", o.system,
		o.scratch+"/shared", sharedDir, "rw", o.repositoryDisk().dir, backupsDir, "rw",
		o.report, reportDir, "rw", o.cache, o.cache, "ro")
	cmd.Dir, cmd.Stderr = m.disk.dir, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(cgroup.Fd()), Setsid: true,
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC}
	networkReady, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	exited := make(chan struct{})
	m.exited = exited
	go func() {
		defer close(exited)
		_ = cmd.Wait()
	}()
	pid := cmd.Process.Pid
	if err := m.connect(pid); err != nil {
		return err
	}
	_, _ = fmt.Fprintln(networkReady)
	return retry(time.Minute, func() error {
		// Until the root directory has changed, a command would run on the host's files.
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) != "systemd\n" {
			return fmt.Errorf("%s has not booted", m)
		}
		// The machine counts as on only after basic.target, which a login needs too. A command that ran earlier could find
		// no systemd.
		if _, err := m.outputIn(int64(pid), "systemctl", "is-active", "basic.target"); err != nil {
			return err
		}
		m.initPID.Store(int64(pid))
		return nil
	})
}

// connect links the network namespace of a process to the router.
func (m *machine) connect(pid int) error {
	gateway := fmt.Sprintf("10.%d.0.254", m.number)
	return run("sh", "-ec", fmt.Sprintf(`
		ip link add %[1]s up type veth peer name eth0 address 02:00:00:00:00:%02[2]x netns %[3]d
		ip address add %[4]s/24 dev %[1]s
		nsenter --net --target %[3]d sh -ec 'ip link set lo up; ip link set eth0 up
			ip address add %[5]s/24 dev eth0; ip route add default via %[4]s'`, m.port(), m.number, pid, gateway, m.address()))
}

// losePower turns the machine off, and discards all writes that it has not synced. No other machine receives a packet about that.
func (m *machine) losePower() error { return m.losePowerKeeping(false) }

// losePowerKeeping is losePower at a moment when the file system may just have committed its journal.
func (m *machine) losePowerKeeping(journal bool) error {
	// The link goes first, so that no process can react to the failure of its disk.
	err := errors.Join(run("ip", "link", "set", m.port(), "down"), m.disk.cutPower(journal),
		os.WriteFile(m.cgroup()+"/cgroup.kill", []byte("1"), 0))
	if err != nil {
		return err
	}
	return m.awaitOff()
}

// shutDown turns the machine off gracefully. The verb is poweroff or reboot; either ends its namespaces.
func (m *machine) shutDown(verb string) error {
	_ = m.run("systemctl", verb) // It may be killed before it exits.
	return m.awaitOff()
}

func (m *machine) awaitOff() error {
	m.initPID.Store(0)
	select {
	case <-m.exited:
	case <-time.After(3 * time.Minute):
		return fmt.Errorf("%s has not turned off", m)
	}
	_ = run("ip", "link", "delete", m.port()) // It may have disappeared with its namespace.
	return m.disk.unmount()
}

// setFrozen suspends or resumes all processes. The clocks keep running.
func (m *machine) setFrozen(frozen bool) error {
	return os.WriteFile(m.cgroup()+"/cgroup.freeze", []byte(map[bool]string{false: "0", true: "1"}[frozen]), 0)
}

// signal sends a signal to all processes of the member that have the given name. There may be none.
func (m *machine) signal(name string, signal syscall.Signal) error {
	return filepath.WalkDir(m.cgroup(), func(path string, _ os.DirEntry, _ error) error {
		if filepath.Base(path) != "cgroup.procs" || !strings.Contains(path, m.unit()) {
			return nil
		}
		pids, _ := os.ReadFile(path)
		for text := range strings.FieldsSeq(string(pids)) {
			pid, _ := strconv.Atoi(text)
			if comm, _ := os.ReadFile("/proc/" + text + "/comm"); pid > 0 && string(comm) == name+"\n" {
				_ = syscall.Kill(pid, signal)
			}
		}
		return nil
	})
}

// output runs a command on the machine as root, and returns its standard output.
func (m *machine) output(args ...string) (string, error) {
	pid := m.initPID.Load()
	if pid == 0 {
		return "", fmt.Errorf("%s is off", m)
	}
	return m.outputIn(pid, args...)
}

// outputIn is like output, in the namespaces of the given init process.
func (m *machine) outputIn(pid int64, args ...string) (string, error) {
	// A shell waits for the command instead of nsenter, which suspends itself when its child is suspended. systemd briefly
	// suspends all processes during a shutdown, and the machine could not turn off while nobody reaps the command.
	enter := []string{"--all", "--target", strconv.FormatInt(pid, 10), "--no-fork", "sh", "-c", `"$@"; exit`, "sh",
		"env", "-i", "HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	out, err := output("nsenter", append(enter, args...)...)
	if err != nil {
		err = fmt.Errorf("%s# %s: %w", m, strings.Join(args[:min(3, len(args))], " "), err)
	}
	return out, err
}

func (m *machine) run(args ...string) error {
	_, err := m.output(args...)
	return err
}

// startRouter makes the test's network namespace forward packets. It drops those for a machine that is off, without an ICMP error.
func startRouter() error {
	return run("sh", "-ec", `ip link set lo up; ip route add blackhole 10.0.0.0/8; cd /proc/sys/net/ipv4
		echo 1 >ip_forward; echo 0 >conf/all/rp_filter; echo 0 >conf/default/rp_filter`)
}

// link is one direction between two machines.
type link struct{ from, to *machine }

// cut silently drops the packets on the links until heal is called.
func cut(links ...link) (heal func() error, err error) {
	change := func(verb string) (err error) {
		for _, l := range links {
			err = errors.Join(err, run("ip", "rule", verb, "from", l.from.address(), "to", l.to.address(), "blackhole"))
		}
		return err
	}
	return func() error { return change("delete") }, change("add")
}
