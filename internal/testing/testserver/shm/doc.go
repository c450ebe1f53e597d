// Package shm keeps the shared memory of test servers from accumulating on the host. It requires Linux.
//
// A postmaster that is killed with SIGKILL leaves a System V segment and files in /dev/shm behind. Only the next
// postmaster in the same data directory removes them, and tests delete that directory instead. Once the number of
// segments reaches kernel.shmmni, no PostgreSQL server on the host can start.
package shm
