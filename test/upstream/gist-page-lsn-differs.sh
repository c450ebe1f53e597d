#!/usr/bin/env bash
# The pages of a new GiST index have different LSNs on a primary and on its standby.
#
# PostgreSQL 16.10 (conda-forge, pinned below). One would guess that a WAL-logged page has the LSN of its last record on every server,
# so that a tool can compare copies, or select changed pages, by LSN. That holds for a B-tree. Seen for block 1 of each index:
#
#     btree  primary 0/30D1BD8  standby 0/30D1BD8     (the position varies)
#     gist   primary 0/1        standby 0/311F950
#
# Exits with 1 when that changes.
# usage: test/upstream/gist-page-lsn-differs.sh    (Linux with micromamba)
set -euo pipefail
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
chmod 700 "$d"
cd "$d"
end() {
	for pid in "$d"/*/postmaster.pid; do [ ! -f "$pid" ] || "$bin/pg_ctl" -D "${pid%/*}" -m immediate -w stop >/dev/null || true; done
	rm -rf "$d"
}
trap end EXIT
export HOME=$d PGHOST=$d PGUSER=postgres PGDATABASE=postgres LC_ALL=C
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=16.10 >/dev/null
bin=$d/env/bin
"$bin/postgres" --version
sql() { "$bin/psql" -p "$1" -XAtqc "$2"; }

"$bin/initdb" -D a -U postgres -A trust >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" >>a/postgresql.conf
"$bin/pg_ctl" -D a -l a.log -o '-p 6001 -c synchronous_standby_names=walreceiver -c synchronous_commit=remote_apply' -w start >/dev/null
"$bin/pg_basebackup" -p 6001 -D b -R --checkpoint=fast
"$bin/pg_ctl" -D b -l b.log -o '-p 6002' -w start >/dev/null
sql 6001 "CREATE EXTENSION pageinspect; CREATE TABLE t AS SELECT i, point(i, i) p FROM generate_series(1, 5000) i"
sql 6001 "CREATE INDEX btree ON t (i); CREATE INDEX gist ON t USING gist (p)"
lsn() { sql "$1" "SELECT lsn FROM page_header(get_raw_page('$2', 1))"; }
for index in btree gist; do echo "$index  primary $(lsn 6001 $index)  standby $(lsn 6002 $index)"; done
if [ "$(lsn 6001 btree)" != "$(lsn 6002 btree)" ] || [ "$(lsn 6001 gist)" != 0/1 ] || [ "$(lsn 6002 gist)" = 0/1 ]; then
	echo "the behavior has changed"
	exit 1
fi
