// Package cmdline parses and runs the command lines of a configuration, such as callback scripts, without a shell.
package cmdline
