#!/usr/bin/env bash
# A replica whose primary_conninfo was taken away goes on receiving, and acknowledges synchronous commits.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). Since PostgreSQL 13 a reload is enough to change primary_conninfo, and pg_settings shows the
# new value at once, so one would guess that the connection to the old primary has ended by then. But it is the startup process that ends it, and only when it needs
# more WAL. A replica that has something left to replay, because it lags, has a long delay, or waits for a conflicting query, stays a synchronous standby of a server
# that it is not to follow any more, for as long as that takes. Ending the process "walreceiver" helps once the startup process has read the settings.
#
# Output seen:
#     postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)
#     primary_conninfo is ''
#     a synchronous commit, five seconds later: acknowledged
#
# Exits with 1 when that changes.
# usage: test/upstream/receiver-outlives-its-settings.sh    (Debian 12 on amd64 or arm64, as a user that PostgreSQL accepts: not root)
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
printf '%s\n' "port = 6002" "recovery_min_apply_delay = '1h'" >>b/postgresql.conf
"$bin/pg_ctl" -D b -l b.log -w start >/dev/null
sql 6001 "CREATE TABLE t (i int)"
until [ "$(sql 6001 "SELECT state FROM pg_stat_replication")" = streaming ]; do :; done
sql 6001 "ALTER SYSTEM SET synchronous_standby_names = '*'"
sql 6001 "SELECT pg_reload_conf()" >/dev/null

sql 6002 "ALTER SYSTEM SET primary_conninfo = ''"
sql 6002 "SELECT pg_reload_conf()" >/dev/null
until [ -z "$(sql 6002 "SHOW primary_conninfo")" ]; do :; done
echo "primary_conninfo is '$(sql 6002 "SHOW primary_conninfo")'"
sql 6002 "SELECT pg_sleep(5)" >/dev/null
if ! PGOPTIONS='-c statement_timeout=5s' sql 6001 "INSERT INTO t VALUES (1)" 2>err || [ -s err ]; then
	cat err
	echo "nobody has acknowledged the commit: the behavior has changed"
	exit 1
fi
echo "a synchronous commit, five seconds later: acknowledged"
