#!/usr/bin/env bash
# In its asynchronous mode, pgBackRest's archive-push does not archive the segment that it is given, but others.
#
# pgBackRest 2.60.0 and PostgreSQL 15, with archive-async. pg_wal has two complete segments. The first is marked as done, as every segment
# that a standby has received is. The second is marked as ready. archive-push is called for the first.
#
# One would guess that the mode only adds the following segments to the one that is named. Seen:
#
#     archive-push: fails        first segment: not archived        second segment: archived
#
# With PGBACKREST_ARCHIVE_ASYNC=n, the same call archives the first segment. So a program that calls archive_command itself, for example for
# the WAL of a failed primary, must turn the mode off. Exits with 1 when that changes.
# usage: test/upstream/pgbackrest-async-push-ignores-its-argument.sh    (Debian 12)
set -euo pipefail
version=2.60.0
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

suite_root=$(realpath "$(dirname "$0")/../../.ci/suite-root.sh")
d=$(mktemp -d)
cd "$d"
end() {
	for pid in "$d"/*/postmaster.pid; do [ ! -f "$pid" ] || "$bin/pg_ctl" -D "${pid%/*}" -m immediate -w stop >/dev/null || true; done
	rm -rf "$d"
}
trap end EXIT
"$suite_root" forky "$d/forky" pgbackrest
for p in postgresql-15=15.18-0+deb12u1 postgresql-client-15=15.18-0+deb12u1; do apt-get -q download "$p" >/dev/null; done
for deb in *.deb; do dpkg-deb -x "$deb" root; done
bin=$d/root/usr/lib/postgresql/15/bin
program=$d/forky/usr/bin/pgbackrest
[ "$("$program" version)" = "pgBackRest $version" ] || { echo "Debian no longer has pgBackRest $version; update this script"; exit 1; }
export PGHOST=$d PGDATABASE=postgres LC_ALL=C
cat >conf <<END
[global]
repo1-path=$d/repo
repo1-retention-full=2
lock-path=$d
spool-path=$d
log-level-file=off
archive-async=y
archive-timeout=5
[demo]
pg1-path=$d/data
END
backrest() { "$program" --config="$d/conf" --stanza=demo "$@" >>backrest.log 2>&1; }
state() { [ -n "$(find repo -name "$1-*")" ] && echo archived || echo "not archived"; }

"$bin/initdb" -N -A trust -D data >/dev/null
backrest stanza-create --no-online
"$bin/pg_ctl" -D data -l server.log -o "-k $d -c listen_addresses= -c archive_mode=on" -w start >/dev/null
first=$("$bin/psql" -qAt -c 'CREATE TABLE a ()' -c 'SELECT pg_walfile_name(pg_switch_wal())')
second=$("$bin/psql" -qAt -c 'CREATE TABLE b ()' -c 'SELECT pg_walfile_name(pg_switch_wal())')
mv "data/pg_wal/archive_status/$first".{ready,done}

backrest archive-push "$d/data/pg_wal/$first" && push=succeeds || push=fails
seen="archive-push: $push, first segment: $(state "$first"), second segment: $(state "$second")"
PGBACKREST_ARCHIVE_ASYNC=n backrest archive-push "$d/data/pg_wal/$first"
seen+=", first segment without the mode: $(state "$first")"
echo "$seen"
[ "$seen" = "archive-push: fails, first segment: not archived, second segment: archived, first segment without the mode: archived" ]
