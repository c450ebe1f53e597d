#!/usr/bin/env bash
# Behind PgBouncer in transaction mode, Go's lib/pq returns the results of other clients' statements, without an error.
#
# lib/pq 1.10.9, PgBouncer 1.26.1 (Debian forky) and PostgreSQL 17.10 (conda-forge). One would guess that max_prepared_statements makes every
# driver work, and that a query with parameters needs no prepared statement anyway. But lib/pq parses the unnamed statement in one round
# trip and executes it in the next, and PgBouncer tracks only named ones. Seen with four clients and 400 queries:
#
#     binary_parameters=no   wrong results: true
#     binary_parameters=yes  wrong results: false
#
# With binary_parameters=yes, the driver needs only one round trip. Exits with 1 when that changes.
# usage: findings/libpq-go-runs-anothers-statement.sh    (Debian 12 with Go, micromamba and patchelf)
set -euo pipefail
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

unpack=$(realpath "$(dirname "$0")/../.ci/suite-root.sh")
d=$(mktemp -d)
cd "$d"
end() {
	[ ! -f pid ] || kill -KILL "$(cat pid)"
	[ ! -f data/postmaster.pid ] || pg_ctl -D data -m immediate -w stop >/dev/null || true
	chmod -R u+w "$d"
	rm -rf "$d"
}
trap end EXIT
export HOME=$d PATH=$d/env/bin:$PATH:$d/debian/usr/sbin PGHOST=127.0.0.1 PGUSER=postgres PGPORT=$((20000 + RANDOM % 10000)) LC_ALL=C
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=17.10 >/dev/null
"$unpack" forky "$d/debian" pgbouncer >/dev/null
pgbouncer --version | sed -n 1p
initdb -D data -U postgres -A trust >/dev/null
pg_ctl -D data -l log -o "-k $d -h 127.0.0.1 -p $((PGPORT + 1))" -w start >/dev/null
cat >ini <<END
[databases]
postgres = host=127.0.0.1 port=$((PGPORT + 1)) user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $PGPORT
unix_socket_dir =
auth_type = trust
auth_file = users
admin_users = postgres
ignore_startup_parameters = extra_float_digits
pool_mode = transaction
max_prepared_statements = 200
pidfile = pid
logfile = pgbouncer.log
END
echo '"postgres" ""' >users
pgbouncer -q -d ini
for _ in $(seq 100); do pg_isready -q && break || sleep 0.1; done

cat >main.go <<'END'
package main

import (
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"

	_ "github.com/lib/pq"
)

func main() {
	for _, setting := range []string{"binary_parameters=no", "binary_parameters=yes"} {
		db, err := sql.Open("postgres", "sslmode=disable "+setting)
		if err != nil {
			panic(err)
		}
		var wrong atomic.Bool
		var clients sync.WaitGroup
		for client := range 4 {
			clients.Go(func() {
				for range 100 {
					var got int
					if db.QueryRow(fmt.Sprintf("SELECT $1::int + %d", client), 0).Scan(&got) == nil && got != client {
						wrong.Store(true)
					}
				}
			})
		}
		clients.Wait()
		fmt.Printf("%-22s wrong results: %v\n", setting, wrong.Load())
	}
}
END
export GOWORK=off GOFLAGS=-mod=mod CGO_ENABLED=0
go mod init example >/dev/null 2>&1
go get github.com/lib/pq@v1.10.9 >/dev/null 2>&1
go run . | tee out
if ! grep -q '=no .*true' out || ! grep -q '=yes .*false' out; then
	echo "this finding is out of date"
	exit 1
fi
