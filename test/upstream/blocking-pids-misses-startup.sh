#!/usr/bin/env bash
# pg_blocking_pids() returns an empty array for a standby's startup process, although that process waits for a lock.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). When replay needs a lock that a query holds, pg_stat_activity shows
# the startup process with wait_event_type 'Lock', so the usual query for blockers looks applicable. It finds nothing.
# pg_locks shows both the waiter and the holder.
#
# Output seen:
#     postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)
#     pg_blocking_pids: {}
#     holders in pg_locks: 1
#
# Exits with 1 when that changes.
# usage: test/upstream/blocking-pids-misses-startup.sh    (Debian 12 on amd64 or arm64)
set -euo pipefail
version=15.18-0+deb12u1
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
chmod 700 "$d"
cd "$d"
end() {
	for s in a b; do
		[ ! -f "$d/$s/postmaster.pid" ] || "$bin/pg_ctl" -D "$d/$s" -m immediate -w stop >/dev/null || true
	done
	rm -rf "$d"
}
trap end EXIT
for p in "postgresql-15=$version" "postgresql-client-15=$version" libpq5; do
	apt-get -q download "$p" >/dev/null
done
for deb in *.deb; do dpkg-deb -x "$deb" root; done
bin=$d/root/usr/lib/postgresql/15/bin
export LD_LIBRARY_PATH=$(dirname "$(find "$d/root" -name libpq.so.5)") PGHOST=$d PGUSER=postgres PGDATABASE=postgres LC_ALL=C
"$bin/postgres" --version
sql() { "$bin/psql" -p "$1" -XAtqc "$2"; }

"$bin/initdb" -D a -U postgres -A trust >/dev/null
printf '%s\n' "port = 6001" "unix_socket_directories = '$d'" "listen_addresses = ''" >>a/postgresql.conf
"$bin/pg_ctl" -D a -l a.log -w start >/dev/null
"$bin/pg_basebackup" -p 6001 -D b -R -c fast
printf '%s\n' "port = 6002" "max_standby_streaming_delay = -1" >>b/postgresql.conf
"$bin/pg_ctl" -D b -l b.log -w start >/dev/null
await() {
	for _ in $(seq 600); do
		[ "$(sql 6002 "SELECT $1")" != t ] || return 0
		sleep 0.1
	done
	echo "timed out waiting for: $1"
	exit 1
}
sql 6001 "CREATE TABLE t AS SELECT 1 AS i"
await "to_regclass('t') IS NOT NULL"
sql 6002 "SELECT pg_sleep(300) FROM t" >/dev/null 2>&1 &
await "count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
sql 6001 "ALTER TABLE t ADD j int"
await "wait_event_type = 'Lock' FROM pg_stat_activity WHERE backend_type = 'startup'"

blocking=$(sql 6002 "SELECT pg_blocking_pids(pid) FROM pg_stat_activity WHERE backend_type = 'startup'")
holders=$(sql 6002 "SELECT count(*) FROM pg_locks w JOIN pg_locks h USING (locktype, database, relation) WHERE NOT w.granted AND h.granted")
echo "pg_blocking_pids: $blocking"
echo "holders in pg_locks: $holders"
[ "$blocking" = '{}' ] && [ "$holders" = 1 ]
