#!/usr/bin/env bash
# While PgBouncer's PAUSE waits for a query, that query cannot be canceled.
#
# PgBouncer 1.18.0 (Debian 12) and PostgreSQL 17.10 (conda-forge); also seen with PgBouncer 1.26.1. PAUSE lets running transactions finish, so
# one would guess that they work as usual, and that canceling a long query ends the wait. Seen for a query of 5 s, canceled after 2 s:
#
#     not paused: ERROR:  canceling statement due to user request
#     paused: NOTICE:  finished
#
# So a pause needs a time limit of its own. Exits with 1 when that changes.
# usage: findings/paused-pgbouncer-cancels-nothing.sh    (Debian 12 with micromamba and patchelf)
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
"$unpack" bookworm "$d/debian" pgbouncer >/dev/null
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
pidfile = pid
logfile = pgbouncer.log
END
echo '"postgres" ""' >users
pgbouncer -q -d ini
for _ in $(seq 100); do pg_isready -q && break || sleep 0.1; done

query="DO 'BEGIN PERFORM pg_sleep(5); RAISE NOTICE ''finished''; END'"
cancel() { timeout --foreground -s INT 2 psql -Xqc "$query" 2>&1 | grep -E '^(ERROR|NOTICE)' || true; }
echo "not paused: $(cancel)" | tee out
(sleep 1; psql -Xq pgbouncer -c PAUSE -c RESUME) &
echo "paused: $(cancel)" | tee -a out
wait
if ! grep -q '^not paused: ERROR:  canceling' out || ! grep -qx 'paused: NOTICE:  finished' out; then
	echo "this finding is out of date"
	exit 1
fi
