// Package ctl is the command line of an operator: what patronictl has (reference section 3), with its options and its
// output, and what it has not. It reads the store and asks the members' REST APIs; it decides nothing, and leads
// nobody.
//
// A command that changes something asks first, unless --force is given, and --dry-run says what would happen instead.
// Without an answer, as when nobody is at the other end of the input, nothing is changed.
package ctl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/agent"
)

// Env is what the commands need of the program around them.
type Env struct {
	In       io.Reader
	Out, Err io.Writer
	Environ  []string
	Version  string
	// Members is where the configurations of this machine's members are, as a pattern of files.
	Members string
	// Terminal reports whether Out is one: colours and a cleared screen are for people.
	Terminal bool
	Open     func(ctx context.Context, c *config.Config) (dcs.Store, error)
	Client   func(c *config.Config) (*rest.Client, error)
}

// Limits of the talk with the store and with members. patronictl has none, and waits for ever for a member that is
// stuck.
const (
	storeLimit  = 10 * time.Second
	memberLimit = 10 * time.Second
	moveLimit   = 90 * time.Second
)

// app is one call of the program.
type app struct {
	Env
	classic  bool // as patronictl: the cluster's name stands before the members
	file     string
	url      string
	insecure bool
	answers  *bufio.Reader
}

// Commands are the commands of an operator, for the program's own tree. classic: they are patronictl's, by its rules
// for arguments.
func Commands(env Env, classic bool) []*cobra.Command {
	a := newApp(env, classic)
	cmds := a.commands()
	for _, c := range cmds {
		a.flags(c)
		c.SetFlagErrorFunc(Misused)
	}
	return cmds
}

// Patronictl is the program that is called through a link of this name.
func Patronictl(env Env) *cobra.Command {
	a := newApp(env, true)
	root := &cobra.Command{Use: "patronictl",
		Short: "Command-line interface for interacting with a Patroni or pgregent cluster", SilenceUsage: true,
		SilenceErrors:    true,
		TraverseChildren: true} // its own options stand before the command, which may have others of the same letters
	root.SetFlagErrorFunc(Misused)
	root.Args = cobra.ArbitraryArgs
	root.RunE = func(c *cobra.Command, args []string) error {
		if len(args) > 0 {
			return usage{fmt.Errorf("unknown command %q", args[0])}
		}
		return c.Help()
	}
	a.flags(root)
	root.AddCommand(a.commands()...)
	return root
}

func newApp(env Env, classic bool) *app {
	return &app{Env: env, classic: classic, answers: bufio.NewReader(env.In)}
}

func (a *app) flags(c *cobra.Command) {
	f := c.PersistentFlags()
	if a.classic {
		f = c.Flags()
	}
	file, url := "c", "d"
	if c.Name() == "query" { // whose -c and -d are others; patronictl has these before the command
		file, url = "", ""
	}
	f.StringVarP(&a.file, "config-file", file, "",
		"configuration `file`: the daemon's, or patronictl's; without it the only one of this machine")
	f.StringVarP(&a.url, "dcs-url", url, a.env("DCS_URL"),
		"the store, as `scheme://host:port/namespace`, in place of the file's")
	f.BoolVarP(&a.insecure, "insecure", "k", false, "verify no certificates of members")
}

// usage is a mistake in the command line itself.
type usage struct{ error }

// Unwrap is the mistake.
func (u usage) Unwrap() error { return u.error }

// Misused is for cobra's SetFlagErrorFunc.
func Misused(_ *cobra.Command, err error) error {
	var value *pflag.InvalidValueError
	var number *strconv.NumError
	if errors.As(err, &value) && errors.As(err, &number) {
		err = fmt.Errorf("--%s is %q, expected a number", value.GetFlag().Name, value.GetValue())
	}
	return usage{err}
}

// ExitCode is how a program ends with an error of a command, as patronictl does: 2 for a mistake in the command line, 1
// for everything else.
func ExitCode(err error) int {
	var u usage
	if errors.As(err, &u) {
		return 2
	}
	return 1
}

func (a *app) commands() []*cobra.Command {
	cmds := []*cobra.Command{
		a.list(), a.topology(), a.history(), a.switchover(), a.failover(), a.restart(), a.reload(), a.reinit(),
		a.pause(true), a.pause(false),
		a.editConfig(), a.showConfig(), a.config(), a.whatIf(), a.explain(), a.replay(), a.query(), a.dsn(),
		a.remove(), a.flush(), a.version(), a.demoteCluster(), a.promoteCluster(),
	}
	for _, c := range cmds {
		if args := c.Args; args != nil {
			c.Args = func(c *cobra.Command, given []string) error {
				if err := args(c, given); err != nil {
					return usage{err}
				}
				return nil
			}
		}
	}
	return cmds
}

// env is a variable of the environment.
func (a *app) env(name string) string { return config.Lookup(a.Environ, name) }

// session is one cluster in its store.
type session struct {
	app    *app
	config *config.Config
	store  dcs.Store
	client *rest.Client
	snap   dcs.Snapshot
	state  cluster.Cluster // what it says
	held   *rest.Stored    // the same, as a member told it while the store did not answer; nil: it did
}

// open reads the configuration for a cluster, its own when the name is empty, and the cluster itself.
func (a *app) open(ctx context.Context, name string) (*session, error) {
	s, err := a.configured(name)
	if err != nil {
		return nil, err
	}
	return s, s.open(ctx)
}

// configured is a session that has not asked the store yet.
func (a *app) configured(name string) (*session, error) {
	environ := a.Environ
	if name != "" {
		environ = append(append([]string{}, environ...), "PATRONI_SCOPE="+name)
	}
	file := a.configFile()
	if file != "" && !exists(file) {
		return nil, fmt.Errorf("Provided config file %s not existing or no read rights. Check the -c/--config-file parameter", file)
	}
	c, _, err := config.LoadTool(file, a.url, environ)
	if err != nil {
		if file == "" {
			err = fmt.Errorf("%w (name the configuration file with -c FILE.yml, or set PATRONICTL_CONFIG_FILE)", err)
		}
		return nil, err
	}
	c.Ctl.Insecure = c.Ctl.Insecure || a.insecure
	s := &session{app: a, config: c}
	if s.client, err = a.Client(c); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *session) open(ctx context.Context) (err error) {
	call, cancel := context.WithTimeout(ctx, storeLimit)
	defer cancel()
	if s.store, err = s.app.Open(call, s.config); err != nil {
		return err
	}
	if err := s.read(ctx); err != nil {
		s.close()
		return err
	}
	return nil
}

func (s *session) close() {
	if s.store != nil {
		_ = s.store.Close()
	}
}

// read reads the cluster again.
func (s *session) read(ctx context.Context) error {
	call, cancel := context.WithTimeout(ctx, storeLimit)
	defer cancel()
	snap, err := s.store.Read(call)
	if err != nil {
		return fmt.Errorf("the store does not answer: %w", err)
	}
	s.snap, s.state = snap, agent.Decode(snap)
	return nil
}

// write writes a key, if nobody else has changed it since it was read: then conflict is the error. The operations
// in also are part of the same transaction.
func (s *session) write(ctx context.Context, key string, value []byte, version uint64, conflict string,
	also ...dcs.Op) error {
	call, cancel := context.WithTimeout(ctx, storeLimit)
	defer cancel()
	_, err := s.store.Commit(call, dcs.Txn{If: []dcs.Cond{{Key: key, Version: dcs.Version(version)}},
		Then: append([]dcs.Op{dcs.Put(key, value)}, also...)})
	if errors.Is(err, dcs.ErrConflict) {
		return errors.New(conflict)
	}
	return err
}

// clusterAndRest takes the cluster's name off the arguments. patronictl wants it first; here it may be left out, since
// the file names it.
func (a *app) clusterAndRest(args []string) (string, []string) {
	if len(args) > 0 && (a.classic || args[0] == a.scope()) {
		return args[0], args[1:]
	}
	return "", args
}

// scope is the cluster's name in the configuration; empty: none.
func (a *app) scope() string {
	file := a.configFile()
	if !exists(file) {
		file = ""
	}
	if c, _, err := config.LoadTool(file, a.url, a.Environ); err == nil {
		return c.Scope
	}
	return a.env("PATRONI_SCOPE")
}

func (a *app) say(format string, args ...any) { fmt.Fprintf(a.Out, format+"\n", args...) }

// now is the beginning of a line that tells of a success, as patronictl has it.
func now() string { return time.Now().Format("2006-01-02 15:04:05.00000") }

// errNoAnswer is the end of a question that nobody answers.
var errNoAnswer = errors.New("the question was not answered, so nothing was changed; --force does not ask")

// ask asks for a text. An empty answer is the default.
func (a *app) ask(question, otherwise string) (string, error) {
	return a.prompt(question+" ["+otherwise+"]", otherwise)
}

// prompt asks with the default left unsaid.
func (a *app) prompt(question, otherwise string) (string, error) {
	fmt.Fprint(a.Out, question+": ")
	line, err := a.answers.ReadString('\n')
	if err != nil && line == "" {
		fmt.Fprintln(a.Out)
		return "", errNoAnswer
	}
	if line = strings.TrimSpace(line); line == "" {
		return otherwise, nil
	}
	return line, nil
}

// confirm asks a question that is answered with yes or no.
func (a *app) confirm(question string) (bool, error) {
	for {
		answer, err := a.prompt(question+" [y/N]", "")
		if err != nil {
			return false, err
		}
		switch strings.ToLower(answer) {
		case "y", "yes":
			return true, nil
		case "", "n", "no":
			return false, nil
		}
		a.say("Error: invalid input")
	}
}

// insist asks a question, and returns what otherwise says as an error unless the answer is yes.
func (a *app) insist(question, otherwise string) error {
	ok, err := a.confirm(question)
	if err == nil && !ok {
		err = errors.New(otherwise)
	}
	return err
}
