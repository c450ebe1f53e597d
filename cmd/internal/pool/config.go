package pool

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// DefaultSize is PgBouncer's default for Config.Size.
const DefaultSize = 20

// Config configures a Pool. Errors name the flags of "pgregent proxy".
type Config struct {
	// Program is the path of PgBouncer. If it is empty, the system's is used.
	Program string
	// Listen is the loopback address and the port for the clients.
	Listen string
	// Size is the number of server connections for each pair of user and database.
	Size int
	// User and Password are a login, unless Password is empty. UsersFile, if not empty, has further ones in the format of PgBouncer's
	// auth_file, and may change. PgBouncer logs in to the server with the password that its client has proved to know.
	User, Password, UsersFile string

	// ServerPort is the proxy's port for the primary on 127.0.0.1.
	ServerPort int
	// CAFile holds the authorities of the server's certificate. If it is empty, those of the topology are used.
	CAFile string
	// Hold is how long the proxy holds a connection, and the longest pause.
	Hold    time.Duration
	Cluster Cluster
	Log     *slog.Logger
}

// Cluster is the part of a proxy.Watcher that a Pool uses.
type Cluster interface {
	proxy.Source
	SetPaused(paused bool)
}

// validate returns the parsed value of Listen.
func (c Config) validate() (netip.AddrPort, error) {
	address, _ := netip.ParseAddrPort(strings.Replace(c.Listen, "localhost:", "127.0.0.1:", 1))
	switch {
	case !address.Addr().IsLoopback() || address.Port() == 0:
		return address, fmt.Errorf("--listen is %q, but the pool does not encrypt its clients' sessions; "+
			"specify a loopback address and a port, such as 127.0.0.1:5432", c.Listen)
	case c.Size <= 0:
		return address, fmt.Errorf("--pool-size is %d, expected a positive number", c.Size)
	case c.UsersFile == "" && c.Password == "", c.User == "" && c.Password != "":
		return address, errors.New("--pool needs the application's login; set PGUSER and PGPASSWORD, or pass --pool-users")
	case strings.ContainsAny(c.User+c.Password, "\r\n"):
		return address, errors.New("PGUSER or PGPASSWORD contains a line break, which PgBouncer does not support; remove it")
	}
	_, err := c.logins()
	return address, err
}

// logins returns the application's passwords by user.
func (c Config) logins() (map[string]string, error) {
	passwords := map[string]string{}
	if c.Password != "" {
		passwords[c.User] = c.Password
	}
	if c.UsersFile != "" {
		file, err := os.ReadFile(c.UsersFile)
		if err != nil {
			return nil, fmt.Errorf("--pool-users: %w; the proxy's user must be able to read the file "+
				"(with systemd, put it into /etc/pgregent-proxy and give it the group pgregent-proxy)", err)
		}
		for i, line := range strings.Split(string(file), "\n") {
			fields := authFileLinePattern.FindStringSubmatch(line)
			switch {
			case fields == nil: // The error omits the line, which may hold a password.
				return nil, fmt.Errorf(`--pool-users: line %d of %s is invalid, expected "user" "password"`, i+1, c.UsersFile)
			case fields[1] != "":
				passwords[strings.ReplaceAll(fields[1], `""`, `"`)] = strings.ReplaceAll(fields[2], `""`, `"`)
			}
		}
	}
	if passwords[adminUser] != "" {
		return nil, errors.New("the pool reserves the user name " + adminUser + "; give the application another role")
	}
	return passwords, nil
}

// authFileLinePattern matches an empty line, a comment, or a user and a password that are not empty.
var authFileLinePattern = regexp.MustCompile(`^\s*(?:;.*|"((?:[^"]|"")+)"[ \t]+"((?:[^"]|"")+)"(?:\s.*)?)?$`)

// authFile returns the contents of PgBouncer's auth_file.
func (p *process) authFile() (text string, err error) {
	passwords, err := p.logins()
	if err != nil {
		return "", err
	}
	for user := range passwords {
		p.users[user] = cmp.Or(p.users[user], rand.Text())
	}
	// Omitting a user does not make PgBouncer forget it, so one that was removed keeps a line, with a password that nobody knows.
	for _, user := range slices.Sorted(maps.Keys(p.users)) {
		text += authFileLine(user, cmp.Or(passwords[user], p.users[user]))
	}
	return text, nil
}

func authFileLine(user, password string) string {
	quote := func(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }
	return quote(user) + " " + quote(password) + "\n"
}

const (
	iniFile   = "pgbouncer.ini"
	socketDir = "console"
	adminUser = "pgregent_pool"
	// defaultQueryWait is PgBouncer's default for query_wait_timeout.
	defaultQueryWait = 2 * time.Minute
)

// iniTemplate has only settings that PgBouncer 1.18 knows, because it refuses a file with any other. Its paths are relative to
// PgBouncer's working directory.
const iniTemplate = `[databases]
* = host=127.0.0.1 port=%d
[pgbouncer]
listen_addr = %s
listen_port = %d
unix_socket_dir = ` + socketDir + `
auth_type = scram-sha-256
auth_file = users
admin_users = ` + adminUser + `
pool_mode = transaction
default_pool_size = %d
max_client_conn = 10000
; pgJDBC sends this parameter.
ignore_startup_parameters = extra_float_digits
server_tls_sslmode = verify-full
server_tls_ca_file = ca.crt
; The settings of a role or database apply only to new sessions, and an idle one keeps its database in use. The default is an hour.
server_lifetime = 60
; After a failed server login, all clients are rejected for this many seconds.
server_login_retry = 0.1
; Neither timeout may end while the proxy holds a connection or the pool is paused.
server_connect_timeout = %.0f
query_wait_timeout = %.0f
log_connections = 0
log_disconnections = 0
log_stats = 0
` + systemSettings

// connectTimeout returns the usual value of server_connect_timeout.
func (c Config) connectTimeout() time.Duration { return c.Hold + 5*time.Second }

// writeFiles brings PgBouncer's files up to date, and reports whether any has changed.
func (p *process) writeFiles() (changed bool, err error) {
	users, err := p.authFile()
	if err != nil {
		return false, err
	}
	current, _ := p.Cluster.Topology()
	cas := []byte(current.CACertificates)
	if p.CAFile != "" {
		if cas, err = os.ReadFile(p.CAFile); err != nil {
			return false, fmt.Errorf("--ca-file: %w", err)
		}
	}
	wait := p.connectTimeout()
	ini := fmt.Sprintf(iniTemplate, p.ServerPort, p.address.Addr(), p.address.Port(), p.Size, wait.Seconds(),
		max(2*wait, defaultQueryWait).Seconds())
	if p.program.tracksPreparedStatements() {
		ini += "max_prepared_statements = 200\n"
	}
	files := map[string]string{iniFile: ini, "ca.crt": string(cas)}
	for name, text := range files {
		path := filepath.Join(p.dir, name)
		written, err := atomicfile.WriteIfChanged(path, []byte(text), 0o600)
		if err == nil && written {
			err = p.program.giveOwnership(path)
		}
		if err != nil {
			return false, err
		}
		changed = changed || written
	}
	if users == p.authText {
		return changed, nil
	}
	// PgBouncer reads the file only at its start and for RELOAD, so it does not see a partial write.
	_, err = p.auth.WriteAt([]byte(users), 0)
	if err = errors.Join(err, p.auth.Truncate(int64(len(users)))); err == nil {
		p.authText = users
	}
	return true, err
}

// DriverSettings returns one line for each driver, with its name and its connection string. The application adds the user, the
// password and the database. Without these settings, some drivers run statements that another client has prepared.
func (p *Pool) DriverSettings() (text string) {
	keywords := fmt.Sprintf("host=%s port=%d sslmode=disable", p.address.Addr(), p.address.Port())
	url := "postgresql://" + p.address.String() + "/?sslmode=disable"
	for _, driver := range []struct{ name, settings, withoutNamedStatements string }{
		{"libpq", keywords, ""},
		{"pgx", keywords, " default_query_exec_mode=cache_describe"},
		{"lib/pq", keywords + " binary_parameters=yes", ""}, // docs/tasks/pool.md gives the reason
		{"jdbc", "jdbc:" + url, "&prepareThreshold=0"},
		{"node-postgres", url, ""},
		{"psycopg3", url, " (and pass prepare_threshold=None to connect)"},
		{"asyncpg", url, " (and pass statement_cache_size=0 to connect)"},
	} {
		if !p.program.tracksPreparedStatements() {
			driver.settings += driver.withoutNamedStatements
		}
		text += fmt.Sprintf("%-14s %s\n", driver.name, driver.settings)
	}
	return text
}
