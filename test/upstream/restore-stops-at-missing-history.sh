#!/usr/bin/env bash
# One small file that is missing from an archive of WAL has a restore end, without an error, before every later change of timeline.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). A cluster goes from timeline 1 to 2 to 3, and everything is archived but 00000002.history, 40 bytes:
# what a primary leaves that is lost right after its promotion, and what no later primary archives, since a standby takes for archived whatever it
# receives. 00000003.history is there, and says where timelines 1 and 2 ended. All WAL files are there.
#
# One would guess that a restore with recovery_target_timeline = latest, the default, goes on to timeline 3. But PostgreSQL looks for 2, 3, 4, ...
# one after the other, and takes the last before a gap for the latest. Seen:
#
#     the cluster has: 1: 1000, 2: 1000, 3: 1000        restored: 1: 1000
#
# The restored server is a primary, on a new timeline 2, whose history file then takes the free name in the archive. Its log has not one warning.
# Exits with 1 when that changes.
# usage: test/upstream/restore-stops-at-missing-history.sh    (Debian 12 on amd64 or arm64, as a user that PostgreSQL accepts: not root)
set -euo pipefail
version=15.18-0+deb12u1
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
chmod 700 "$d"
cd "$d"
end() {
	for pid in "$d"/*/postmaster.pid; do [ ! -f "$pid" ] || "$bin/pg_ctl" -D "${pid%/*}" -m immediate -w stop >/dev/null || true; done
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
mkdir archive

conf() { # DIRECTORY PORT LINE...
	printf '%s\n' "port = $2" "unix_socket_directories = '$d'" "listen_addresses = ''" "fsync = off" "jit = off" "archive_mode = on" \
		"archive_command = 'test -f $d/archive/%f || cp %p $d/archive/%f'" "${@:3}" >>"$1/postgresql.conf"
}
start() { "$bin/pg_ctl" -D "$1" -l "$1.log" -w start >/dev/null; }
sql() { PGPORT=$1 "$bin/psql" -XAtqc "$2"; }
await() { # PORT QUERY: until it is true, for 30 s at most
	for _ in $(seq 150); do [ "$(sql "$1" "$2")" != t ] || return 0; sleep 0.2; done
	return 1
}

"$bin/initdb" -D old -U postgres -A trust >/dev/null
conf old 6011
start old
sql 6011 "CREATE TABLE t AS SELECT 1 AS timeline, g FROM generate_series(1, 1000) g"
"$bin/pg_basebackup" -p 6011 -D backup -c fast
for timeline in 2 3; do
	"$bin/pg_ctl" -D old -m fast -w stop >/dev/null
	touch old/standby.signal
	start old
	"$bin/pg_ctl" -D old -w promote >/dev/null
	sql 6011 "INSERT INTO t SELECT $timeline, g FROM generate_series(1, 1000) g"
done
last=$(sql 6011 "SELECT pg_walfile_name(pg_switch_wal())")
await 6011 "SELECT last_archived_wal = '$last' FROM pg_stat_archiver"
"$bin/pg_ctl" -D old -m fast -w stop >/dev/null
rm archive/00000002.history
ls archive

cp -a backup restored
conf restored 6012 "restore_command = 'cp $d/archive/%f %p'" "archive_mode = off"
touch restored/recovery.signal
start restored
await 6012 "SELECT NOT pg_is_in_recovery()"
content="SELECT string_agg(line, ', ') FROM (SELECT concat(timeline, ': ', count(*)) AS line FROM t GROUP BY timeline ORDER BY timeline) s"
seen=$(sql 6012 "$content")
echo "restored: $seen"
grep -c WARNING restored.log || true
[ "$seen" = "1: 1000" ] || { echo "the behavior has changed"; exit 1; }
