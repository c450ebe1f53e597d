#!/usr/bin/env bash
# Each promotion leaves a WAL segment that no checkpoint removes, so pg_wal outgrows max_wal_size on a quiet server.
#
# PostgreSQL 15 (Debian 12's packages, pinned below), with max_wal_size = 32MB and without slots, archiving or wal_keep_size:
#   1. after 12 promotions and two checkpoints, pg_wal holds 13 segments, or 208 MB;
#   2. they go only once the WAL has moved on to the next segment.
# A checkpoint selects segments by position and ignores their timeline, and a promotion copies the current segment to the new
# timeline. Count the files in pg_wal instead of computing its size from positions. Exits with 1 if this behavior changes.
# usage: findings/promotions-outgrow-max-wal-size.sh    (Debian 12 on amd64 or arm64)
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
trap 'echo "this finding is out of date (line $LINENO)"' ERR
for p in "postgresql-15=$version" "postgresql-client-15=$version" libpq5; do
	apt-get -q download "$p" >/dev/null
done
for deb in *.deb; do dpkg-deb -x "$deb" root; done
bin=$d/root/usr/lib/postgresql/15/bin
export LD_LIBRARY_PATH=$(dirname "$(find "$d/root" -name libpq.so.5)") PGHOST=$d PGUSER=postgres PGDATABASE=postgres LC_ALL=C
sql() { "$bin/psql" -XAtq -c "$1"; }
ctl() { "$bin/pg_ctl" -D data -l log -w "$@" >/dev/null; }
segments_after_checkpoints() {
	sql CHECKPOINT
	sql CHECKPOINT
	sql "SELECT count(*) FROM pg_ls_waldir() WHERE name NOT LIKE '%.history'"
}

"$bin/initdb" -D data -U postgres -A trust --no-sync >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "fsync = off" "min_wal_size = 32MB" "max_wal_size = 32MB" \
	>>data/postgresql.conf
ctl start
for _ in {1..12}; do
	ctl stop
	touch data/standby.signal
	ctl start
	ctl promote
done
count=$(segments_after_checkpoints)
echo "after 12 promotions: $count segments, $((count * 16)) MB"
[ "$count" = 13 ]

sql 'SELECT pg_switch_wal()' >/dev/null
count=$(segments_after_checkpoints)
echo "after a switch to the next segment: $count segments"
[ "$count" -le 3 ]
