#!/usr/bin/env bash
# Two promotions from one segment get different timelines, but archive different files under the same name.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). The archive_command accepts identical duplicates and rejects others. A standby is
# promoted to timeline 2 and lost. Another, with a little more WAL, is promoted to timeline 3. Seen:
#
#     last failed: 000000010000000000000001.partial; segments of timeline 3 in the archive: 0
#
# The partial file is named after the parent timeline, and later segments wait behind it. Exits with 1 if this behavior changes.
# usage: findings/second-promotion-blocks-archiver.sh    (Debian 12 on amd64 or arm64)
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
await() {
	for _ in {1..600}; do
		[ "$(sql "SELECT $1 FROM pg_stat_archiver")" != t ] || return 0
		sleep 0.2
	done
	return 1
}
promote() {
	touch data/standby.signal
	ctl start -o '-c archive_mode=on'
	ctl promote
}

mkdir archive
"$bin/initdb" -D data -U postgres -A trust --no-sync >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "fsync = off" "recovery_target_timeline = current" \
	"archive_command = 'cp -n %p $d/archive/%f; cmp -s %p $d/archive/%f'" "restore_command = 'cp $d/archive/%f %p'" >>data/postgresql.conf
cp -a data behind
ctl start
sql 'CREATE TABLE t ()'
ctl stop
mv data ahead

mv behind data
promote
await "last_archived_wal LIKE '%.partial'"
ctl stop -m immediate
rm -r data

mv ahead data
promote
sql 'SELECT pg_switch_wal()' >/dev/null
await 'failed_count > 3'
failed=$(sql 'SELECT last_failed_wal FROM pg_stat_archiver')
count=$(find archive -name '000000030*' | wc -l)
echo "last failed: $failed; segments of timeline 3 in the archive: $count"
[ -f archive/00000003.history ]
[ "$failed $count" = '000000010000000000000001.partial 0' ]
