package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/callbacks/dns"
	"github.com/pgregent/pgregent/callbacks/vip"
	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/spans"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres/local"
)

// runDaemon is `pgregent run FILE.yml`.
func (o Options) runDaemon(ctx context.Context, path string, environ []string, _, errOut io.Writer) error {
	if os.Geteuid() == 0 {
		return errors.New("PostgreSQL refuses to run as root, so pgregent does too: start it as the user who owns the data directory, such as postgres")
	}
	if os.Getpid() == 1 {
		return runFirst(errOut)
	}
	c, warnings, err := config.Load(path, environ, o.sections()...)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	hideEnvironment(environ)
	fence.Prioritize()
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(25) // a quarter of what the runtime lets gather: an idle node collects twice a minute
	}
	logs, err := newLogs(c.Log, errOut)
	if err != nil {
		return err
	}
	defer logs.close()
	log := logs.log
	for _, w := range append(warnings, c.SecurityWarnings()...) {
		log.Warn("configuration", "warning", w)
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	d := &daemon{options: o, config: c, path: path, environ: environ, log: log, logs: logs, scripts: newScripts(c.Scripts)}
	return d.end(d.run(ctx))
}

// end says in the log why the daemon ends, where the next person looks.
func (d *daemon) end(err error) error {
	if err == nil {
		return nil
	}
	message := "the daemon cannot go on"
	if errors.Is(err, ha.ErrNameTaken) { // in Patroni's words: monitoring knows them
		message = fmt.Sprintf("Can't start; there is already a node named '%s' running", d.config.Name)
	}
	d.log.Log(context.Background(), levelCritical, message, "error", err)
	if d.config.Log.Dir == "" {
		return exitCode(1) // it stands on standard error already
	}
	return err
}

// hideEnvironment keeps our settings, passwords among them, from what this process starts (hazard E2).
func hideEnvironment(environ []string) {
	for _, kv := range environ {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "PATRONI_") {
			_ = os.Unsetenv(name)
		}
	}
}

type daemon struct {
	options Options
	config  *config.Config // as the daemon was started
	path    string
	environ []string
	log     *slog.Logger

	// What a reload changes.
	logs    *logs
	scripts *scripts
	peers   peers
	store   *connectingStore
	stored  any // the settings of the store that are in force
	server  *local.Server
	api     atomic.Pointer[apiServer] // nil: not yet
}

// run wires everything together and runs the node until ctx ends.
func (d *daemon) run(ctx context.Context) error {
	c := d.config
	var err error
	if d.stored, err = liveSettings(c, c); err != nil {
		return err
	}
	c.PostgreSQL.Log = d.log
	// SIGHUP terminates a process that does not handle it. A reload that is requested during startup is deferred.
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	d.store = connectStore(func(ctx context.Context) (*dcs.Client, error) {
		return d.options.openStore(ctx, c, true, d.log)
	}, d.log)
	defer func() { _ = d.store.Close() }()
	if err := d.store.checkConfiguration(); err != nil {
		return err
	}
	d.server, err = local.Open(c.PostgreSQL)
	if err != nil {
		return fmt.Errorf("postgresql: %w", err)
	}
	defer d.server.Close()
	ask, err := d.peers.prepare(c.Ctl)
	if err != nil {
		return err
	}
	ask()
	told, err := d.callbacks()
	if err != nil {
		return err
	}
	var pause func(context.Context) error
	if c.Poolers != nil {
		pause = c.Poolers.Pause
	}
	node, err := ha.New(ha.Config{
		Name: c.Name, Scope: c.Scope, APIURL: c.RestAPI.URL(), ProxyURL: proxyURL(c), Store: d.store,
		Postgres:     d.server,
		GuardProgram: guardProgram(c), Fence: d.releasing(c.Fence.Options), FenceRequired: c.Fence.Required,
		Peers:   &d.peers,
		Scripts: d.scripts, Callbacks: told, BeforeDemotion: pause, Tags: c.Tags,
		NoBootstrap: !c.HasBootstrap, Bootstrap: c.Bootstrap, AllowInvalidBootstrap: true, Local: c.Local, OnReload: d.reload,
		Ready: func() { notify("READY=1") }, Log: d.log, Version: d.options.version(),
		ForbidDCSCommands: c.ForbidDCSCommands, Warnings: c.SecurityProblems(), CertificateExpiry: c.CertificateExpiry(),
		StopOnExit: os.Getenv(firstEnv) != "",
	})
	if err != nil {
		return err
	}
	defer d.stopAPI()
	if err := d.awaitDCS(ctx, node); err != nil || ctx.Err() != nil {
		return err
	}
	if err := d.startAPI(node); err != nil {
		return err
	}
	go d.onHUP(ctx, node, hup)
	go onDetach(ctx, node)
	context.AfterFunc(ctx, func() { notify("STOPPING=1") })
	defer d.exportSpans(ctx, node)()
	d.log.Info("pgregent starts", "version", d.options.version(), "member", c.Name, "cluster", c.Scope, "api",
		c.RestAPI.URL())
	return node.Run(ctx)
}

// exportSpans begins to, where that is wanted. It ends after end was called, with what the orderly end of the node did.
func (d *daemon) exportSpans(ctx context.Context, node *ha.Node) (end func()) {
	if !spans.Wanted() {
		return func() {}
	}
	exported := make(chan struct{})
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer close(exported)
		if err := spans.Run(life, node.Report, d.log); err != nil {
			d.log.Error("no spans are exported", "error", err)
		}
	}()
	return func() { cancel(); <-exported }
}

// callbacks are told what this member is: the scripts, and what keeps addresses right.
func (d *daemon) callbacks() ([]callbacks.Callback, error) {
	all := []callbacks.Callback{callbacks.With(d.scripts.callbacks, callbacks.Options{Name: "scripts", Once: true})}
	for _, o := range d.config.VIP {
		address, err := vip.New(o)
		if err != nil {
			return nil, err
		}
		all = append(all, address)
	}
	if p := d.config.Poolers; p != nil {
		all = append(all, p.Callbacks()...)
	}
	for _, o := range d.config.DNS {
		name, err := dns.New(o)
		if err != nil {
			return nil, err
		}
		all = append(all, name)
	}
	custom, err := d.options.customCallbacks(d.config, d.log)
	if err != nil {
		return nil, err
	}
	return append(all, custom...), nil
}

func proxyURL(c *config.Config) string {
	if c.ProxyAddress == "" {
		return ""
	}
	return "postgres://" + c.ProxyAddress + "/postgres"
}

// guardProgram is the second small main beside this program, or this program itself.
func guardProgram(c *config.Config) []string {
	if c.GuardProgram != "" {
		return []string{c.GuardProgram}
	}
	self, err := os.Executable()
	if err != nil {
		return nil
	}
	beside := filepath.Join(filepath.Dir(self), "pgregent-guard")
	if info, err := os.Stat(beside); err == nil && info.Mode()&0o111 != 0 {
		return []string{beside}
	}
	return nil
}

func (d *daemon) onHUP(ctx context.Context, node *ha.Node, hup <-chan os.Signal) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-hup:
			notify("RELOADING=1\n" + monotonicUsec())
			if _, err := node.Reload(ctx); err != nil {
				d.log.Error("the configuration was not reloaded", "error", err)
			}
			notify("READY=1")
		}
	}
}

// notify tells systemd, when it asked to be told.
func notify(state string) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	conn, err := net.DialTimeout("unixgram", socket, time.Second)
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	_, _ = conn.Write([]byte(state))
}

func monotonicUsec() string {
	return fmt.Sprintf("MONOTONIC_USEC=%d", dcs.Boottime().Now().Microseconds())
}
