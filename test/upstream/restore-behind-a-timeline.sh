#!/usr/bin/env bash
# A standby that is behind a point-in-time restore streams, from the restored primary, exactly what the restore has undone.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). A cluster changes from timeline 1 to 2. Then a backup is restored to a point *before* that
# change, with recovery_target_timeline = latest, the default. The new primary's history file goes backwards:
#
#     1  0/40000A0  no recovery target specified
#     2  0/3000090  at restore point "here"
#
# One would guess that a standby which stopped long before 0/3000090 can go on: all it has is in the new primary's past. But the new primary takes
# "timeline 1 ended at 0/40000A0" literally, and sends timeline 1 beyond 0/3000090, out of the files that its own recovery fetched. Seen:
#
#     primary: first 1000, new 1000        standby: first 1000, undone 5000
#
# The standby answers queries, and its log complains only of WAL that is not there yet. So after such a restore every other server needs a new
# base backup, also one that is behind. Exits with 1 when that changes.
# usage: test/upstream/restore-behind-a-timeline.sh    (Debian 12 on amd64 or arm64, as a user that PostgreSQL accepts: not root)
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
conf old 6001
start old
sql 6001 "CREATE TABLE t AS SELECT 'first' AS what, g FROM generate_series(1, 1000) g"
"$bin/pg_basebackup" -p 6001 -D backup -c fast
sql 6001 "SELECT pg_create_restore_point('here')" >/dev/null
sql 6001 "INSERT INTO t SELECT 'undone', g FROM generate_series(1, 5000) g"
sql 6001 "SELECT pg_switch_wal()" >/dev/null
"$bin/pg_ctl" -D old -m fast -w stop >/dev/null
touch old/standby.signal # to timeline 2
start old
"$bin/pg_ctl" -D old -w promote >/dev/null
sql 6001 "SELECT pg_switch_wal()" >/dev/null
await 6001 "SELECT last_archived_wal LIKE '00000002%' AND last_archived_wal NOT LIKE '%history' FROM pg_stat_archiver"
"$bin/pg_ctl" -D old -m fast -w stop >/dev/null

cp -a backup restored
conf restored 6002 "restore_command = 'cp $d/archive/%f %p'" "recovery_target_name = 'here'" "recovery_target_action = promote"
touch restored/recovery.signal
start restored
await 6002 "SELECT NOT pg_is_in_recovery()"
cat restored/pg_wal/00000003.history
sql 6002 "INSERT INTO t SELECT 'new', g FROM generate_series(1, 1000) g"

cp -a backup behind # a standby that has nothing but what the new primary has come along
conf behind 6003 "primary_conninfo = 'host=$d port=6002 user=postgres'"
touch behind/standby.signal
start behind
content="SELECT string_agg(line, ', ') FROM (SELECT concat(what, ' ', count(*)) AS line FROM t GROUP BY what ORDER BY what) s"
if ! await 6003 "SELECT count(*) > 0 FROM t WHERE what = 'undone'"; then
	echo "the standby has: $(sql 6003 "$content"): the behavior has changed"
	exit 1
fi
echo "primary: $(sql 6002 "$content")"
echo "standby: $(sql 6003 "$content")"
