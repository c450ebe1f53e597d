package osproc

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// CheckProgram returns an error if the program, or the interpreter that its first line names, cannot be executed. It
// looks for a name without a slash in PATH, and does not run the program.
func CheckProgram(name string) error {
	path, err := lookPath(name)
	if err != nil {
		return err
	}
	if interpreter := interpreterOf(path); interpreter != "" {
		if _, err := lookPath(interpreter); err != nil {
			return fmt.Errorf("cannot run the interpreter of %s: %w", name, err)
		}
	}
	return nil
}

// lookPath is like exec.LookPath, with an error that names the program only once.
func lookPath(name string) (string, error) {
	path, err := exec.LookPath(name)
	switch {
	case err == nil, errors.Is(err, exec.ErrDot):
		return path, nil
	case errors.Is(err, exec.ErrNotFound):
		return "", fmt.Errorf("%q is not in PATH", name)
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%q does not exist", name)
	}
	return "", fmt.Errorf("%q is not executable", name)
}

// interpreterOf returns the program that a script's "#!" line names, or "". A carriage return is part of the name, as it is
// for the kernel.
func interpreterOf(path string) string {
	const maxLineLength = 256
	f, err := os.Open(path)
	if err != nil {
		return "" // A binary does not have to be readable.
	}
	defer func() { _ = f.Close() }()
	line, _ := bufio.NewReader(io.LimitReader(f, maxLineLength)).ReadString('\n')
	line, isScript := strings.CutPrefix(line, "#!")
	words := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\n", r) })
	switch {
	case !isScript || len(words) == 0:
		return ""
	case filepath.Base(words[0]) == "env" && len(words) == 2:
		return words[1]
	}
	return words[0]
}

// ShellQuote encloses s in single quotes, which makes it one word for /bin/sh.
func ShellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
