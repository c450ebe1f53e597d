//go:build linux

package main

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// systemCall is a call that a thread is about to make. Its layout is that of struct seccomp_notif.
type systemCall struct {
	id           uint64
	thread       uint32
	flags        uint32
	number       int32
	architecture uint32
	address      uint64
	arguments    [6]uint64
}

// interceptSystemCalls makes this process and its future descendants wait for before, which is called concurrently, whenever they
// are about to make one of the system calls. See seccomp_unotify(2).
func interceptSystemCalls(numbers []uint32, before func(systemCall)) error {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the call's number
	for _, number := range numbers {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_TSYNC|unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})))
	runtime.KeepAlive(filter)
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter: %w", errno)
	}
	go func() {
		for {
			var call systemCall
			_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
			if errors.Is(errno, unix.EINTR) || errors.Is(errno, unix.ENOENT) { // ENOENT: a signal has interrupted the caller.
				continue
			} else if errno != 0 {
				log.Panicf("failed to receive a system call: %v", errno)
			}
			go func() {
				before(call)
				response := struct { // struct seccomp_notif_resp
					id, value    uint64
					errno, flags uint32
				}{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
				// This fails if the caller has been killed.
				_, _, _ = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
			}()
		}
	}()
	return nil
}

// exit is like os.Exit, but cannot deadlock if exit_group is intercepted. os.Exit blocks without telling the Go scheduler. A
// garbage collection then stops the goroutine that resumes intercepted calls, and waits forever for os.Exit to yield.
func exit(status uintptr) { _, _, _ = unix.Syscall(unix.SYS_EXIT_GROUP, status, 0, 0) }

// The following methods return "" if the thread has exited.

func (c systemCall) program() string  { return c.readFile("comm") }
func (c systemCall) hostName() string { return c.readFile("root/etc/hostname") }

func (c systemCall) readFile(name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", c.thread, name))
	return strings.TrimSpace(string(text))
}

// text returns an argument that is a C string.
func (c systemCall) text(argument int) string {
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", c.thread))
	if err != nil {
		return ""
	}
	defer func() { _ = memory.Close() }()
	buffer := make([]byte, unix.PathMax)
	_, _ = memory.ReadAt(buffer, int64(c.arguments[argument])) // It may reach the end of the mapping.
	text, _, _ := bytes.Cut(buffer, []byte{0})
	return string(text)
}
