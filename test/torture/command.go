//go:build linux

package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

const commandTimeout = 3 * time.Minute

// output runs a program and returns its standard output, trimmed. An error includes all of its output.
func output(program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.WaitDelay = time.Second // Its descendants may hold the pipes.
	err := cmd.Run()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(stdout.String()+stderr.String()))
	}
	return strings.TrimSpace(stdout.String()), err
}

func run(program string, args ...string) error {
	_, err := output(program, args...)
	return err
}

// retry calls f until it succeeds, and returns its last error after the timeout.
func retry(timeout time.Duration, f func() error) error {
	deadline := time.Now().Add(timeout)
	for backoff := 50 * time.Millisecond; ; backoff = min(2*backoff, time.Second) {
		if err := f(); err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(backoff)
	}
}

// inOrder calls the steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}
