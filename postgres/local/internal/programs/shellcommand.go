package programs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

var (
	shellWordPattern = regexp.MustCompile(`(?:"[^"]*"|'[^']*'|>[&|]|[^\s;&|])+|[;&|]+`)
	// literalPattern matches a word that the shell does not expand or interpret.
	literalPattern = regexp.MustCompile(`^[\w./%+@-]+$`)
	// installedPattern matches the paths of programs and configuration files, which a command does not create.
	installedPattern = regexp.MustCompile(`^/etc/|/s?bin/|\.(sh|py|pl)$`)
)

// shellWords splits a command into words and operators, without quotes. It is no complete parser.
func shellWords(command string) []string {
	words := shellWordPattern.FindAllString(command, -1)
	for i, word := range words {
		words[i] = strings.NewReplacer(`"`, "", "'", "").Replace(word)
	}
	return words
}

// CheckFirstProgram returns an error if a shell command that runs in dir begins with a program that cannot be executed.
func (r *Runner) CheckFirstProgram(ctx context.Context, dir, command string) error {
	words := shellWords(command)
	if len(words) == 0 {
		return nil
	}
	return r.checkProgram(ctx, dir, words[0])
}

func (r *Runner) checkProgram(ctx context.Context, dir, word string) error {
	if !literalPattern.MatchString(word) {
		return nil
	}
	if strings.Contains(word, "/") {
		word = fsutil.Resolve(dir, word)
	}
	missing := osproc.CheckProgram(word)
	if missing == nil || filepath.IsAbs(word) {
		return missing
	}
	// Only the shell knows its keywords and built-in commands.
	out, _ := r.Run(ctx, Invocation{Program: "/bin/sh", Args: []string{"-c", `command -v -- "$0" || echo`, word}})
	if found := strings.TrimSpace(out.Stdout); found == word || out.Stdout == "" {
		return nil
	}
	return missing
}

// CheckPathsInArguments looks for further programs, and for directories, that a shell command names and that are
// unusable. An error is only a suspicion, because the command may create a path or refer to another host.
func (r *Runner) CheckPathsInArguments(ctx context.Context, dir, command string) error {
	if strings.Contains(command, "mkdir") {
		return nil
	}
	words := shellWords(command)
	for i, word := range words {
		if _, value, isOption := strings.Cut(word, "="); isOption {
			word = value
		}
		var err error
		switch {
		case i > 0 && strings.Trim(words[i-1], ";&|") == "":
			err = r.checkProgram(ctx, dir, word)
		case filepath.IsAbs(word) && literalPattern.MatchString(word):
			err = checkPathArgument(word)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkPathArgument tests an absolute path in a command. A placeholder such as %f stands for a file that the command
// writes.
func checkPathArgument(path string) error {
	fixed, _, hasPlaceholder := strings.Cut(path, "%")
	needed := filepath.Dir(fixed)
	if !hasPlaceholder && installedPattern.MatchString(path) {
		needed = path
	}
	if _, err := os.Stat(needed); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%q does not exist", needed)
	}
	if hasPlaceholder && !fsutil.IsWritable(needed) {
		return fmt.Errorf("%q is not writable", needed)
	}
	return nil
}
