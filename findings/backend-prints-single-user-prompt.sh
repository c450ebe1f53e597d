#!/usr/bin/env bash
# An ordinary backend prints the prompt of single-user mode if it is terminated while it waits for a synchronous standby.
#
# PostgreSQL 15.18. One would guess that every line of the server log starts with log_line_prefix, and that "backend> "
# comes only from "postgres --single". But pg_terminate_backend on a session whose commit is waiting makes the backend
# write that prompt to its standard output, without a newline. With "pg_ctl -l", the next message then starts with it:
#
#     backend> PREFIX FATAL:  terminating connection due to administrator command
#
# A log parser that anchors the prefix misses that message. The script exits with status 1 if this changes.
# Usage: findings/backend-prints-single-user-prompt.sh (Debian 12)
set -euo pipefail
version=15.18-0+deb12u1
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
cd "$d"
bin=$d/root/usr/lib/postgresql/15/bin
cleanup() {
	[ ! -f data/postmaster.pid ] || "$bin/pg_ctl" -D data -m immediate -w stop >/dev/null || true
	wait
	rm -rf "$d"
}
trap cleanup EXIT
apt-get -q download "postgresql-15=$version" "postgresql-client-15=$version" libpq5 >/dev/null
for deb in *.deb; do dpkg-deb -x "$deb" root; done
LD_LIBRARY_PATH=$(dirname "$(find "$d/root" -name libpq.so.5)")
export LD_LIBRARY_PATH PGHOST=$d PGUSER=postgres PGDATABASE=postgres LC_ALL=C
"$bin/postgres" --version

"$bin/initdb" -D data -U postgres -A trust >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "log_line_prefix = 'PREFIX '" \
	"synchronous_standby_names = 'absent'" >>data/postgresql.conf
"$bin/pg_ctl" -D data -l log -w start >/dev/null
"$bin/psql" -Xqc "CREATE TABLE t (i int)" 2>/dev/null &
for _ in $(seq 100); do
	[ -z "$("$bin/psql" -XAtc "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")" ] || break
	sleep 0.1
done
grep '^backend> PREFIX FATAL' log || { echo "this finding is out of date"; exit 1; }
