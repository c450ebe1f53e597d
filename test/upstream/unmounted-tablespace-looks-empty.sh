#!/usr/bin/env bash
# PostgreSQL and its tools treat a tablespace whose file system is not mounted as an empty one.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). With an empty mount point in place of a tablespace:
#   1. the server starts;
#   2. pg_basebackup succeeds, and pg_verifybackup accepts the backup, although it lacks every table of the tablespace;
#   3. WAL replay recreates the tablespace's directories in the mount point, after which it looks mounted.
# Check for the PG_<version>_<catalog version> directory before the server starts. Exits with 1 if this behavior changes.
# usage: test/upstream/unmounted-tablespace-looks-empty.sh    (Debian 12 on amd64 or arm64)
set -euo pipefail
version=15.18-0+deb12u1
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
cd "$d"
cleanup() {
	[ ! -f "$d/data/postmaster.pid" ] || "$bin/pg_ctl" -D "$d/data" -m immediate -w stop >/dev/null || true
	rm -rf "$d"
}
trap cleanup EXIT
trap 'echo "the behavior has changed (line $LINENO)"' ERR
for p in "postgresql-15=$version" "postgresql-client-15=$version" libpq5; do
	apt-get -q download "$p" >/dev/null
done
for deb in *.deb; do dpkg-deb -x "$deb" root; done
bin=$d/root/usr/lib/postgresql/15/bin
export LD_LIBRARY_PATH=$(dirname "$(find "$d/root" -name libpq.so.5)") PGHOST=$d PGUSER=postgres PGDATABASE=postgres LC_ALL=C
sql() { "$bin/psql" -XAtq -c "$1"; }
ctl() { "$bin/pg_ctl" -D data -l log -w "$@" >/dev/null; }
unmount() { mv ts ts.disk && mkdir -m 700 ts; }

"$bin/initdb" -D data -U postgres -A trust --no-sync >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "fsync = off" >>data/postgresql.conf
ctl start
mkdir -m 700 ts
sql "CREATE TABLESPACE ts LOCATION '$d/ts'"
sql "CREATE TABLE old TABLESPACE ts AS SELECT 1 AS i"
ctl stop

unmount
ctl start
echo "the server starts without the tablespace"
"$bin/pg_basebackup" -D copy --checkpoint=fast --no-sync --tablespace-mapping="$d/ts=$d/ts.copy"
"$bin/pg_verifybackup" copy
[ -z "$(ls ts.copy)" ]
echo "the verified backup has an empty tablespace"
ctl stop

rmdir ts
mv ts.disk ts
ctl start
sql "CREATE TABLE new TABLESPACE ts AS SELECT 1 AS i"
ctl -m immediate stop
unmount
ctl start
[ -n "$(ls ts)" ]
[ "$(sql 'SELECT count(*) FROM new')" = 1 ]
echo "replay created $(ls ts) in the mount point"
