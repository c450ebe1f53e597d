// Command pgregent-demo demonstrates failover with etcd, three pgregent nodes with real PostgreSQL servers, and a
// client that writes continuously. On a terminal it shows a live table and accepts key commands. Otherwise it runs a
// scripted tour and prints the write outage of each step. It cleans up on exit.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"

	"github.com/pgregent/pgregent/test/internal/lab"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

func run() error {
	bin := flag.String("bin", "bin", "`directory` that contains pgregent and pgregent-guard")
	pg := flag.String("pg", "", "PostgreSQL's bin `directory` (default: the newest in /usr/lib/postgresql)")
	flag.Parse()
	if *pg == "" {
		var err error
		if *pg, err = lab.PostgreSQLBinDir(); err != nil {
			return err
		}
	}
	if os.Geteuid() == 0 {
		return reexecUnprivileged(*bin, *pg)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// Become a subreaper, so that servers orphaned by a killed daemon are reaped.
	if err := lab.BecomeSubreaper(); err != nil {
		return err
	}
	root, err := os.MkdirTemp("", "pgregent-demo")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	c, err := newCluster(root, *bin, *pg)
	if err != nil {
		return err
	}
	defer c.close()
	if term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stdout.Fd())) {
		return c.runInteractive(ctx)
	}
	err = c.runTour(ctx)
	if err != nil {
		c.printLogTails(os.Stderr)
	}
	return err
}

// reexecUnprivileged re-executes the command as an unprivileged user.
func reexecUnprivileged(bin, pg string) error {
	code, err := lab.ReexecUnprivileged(lab.ProgramPaths(bin),
		func(dir string) []string { return []string{"-bin", dir, "-pg", pg} })
	if err == nil && code != 0 {
		err = fmt.Errorf("exit status %d", code)
	}
	return err
}
