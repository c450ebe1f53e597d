#!/usr/bin/env bash
# After a major upgrade is reversed, pgBackRest expires WAL that a backup within the retention needs.
#
# pgBackRest 2.60.0 and PostgreSQL 15. A cluster is backed up, replaced by one with another system identifier (as pg_upgrade does), and
# put back, with a stanza-upgrade each time. It then commits a row, and is backed up again. repo1-retention-full is 2.
#
# One would guess that both backups can then reach every later point. The second stanza-upgrade opens a third archive directory for the
# same system identifier, and archive-get searches the first and the third. But expire treats each directory separately, and removes
# what precedes the first backup of the third. Seen, for a recovery of the older backup to the end of the archive:
#
#     before expire: 1 row        after expire: 0 rows, and no error
#
# Exits with 1 when that changes.
# usage: test/upstream/pgbackrest-expires-wal-after-reversed-upgrade.sh    (Debian 12)
set -euo pipefail
shopt -s inherit_errexit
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
start-fast=y
compress-type=zst
[demo]
pg1-path=$d/data
pg1-socket-path=$d
END
pgbackrest() { "$program" --config="$d/conf" --stanza=demo "$@"; }
create() {
	"$bin/initdb" -D data -A trust -N >/dev/null
	printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "fsync = off" "archive_mode = on" \
		"archive_command = '$program --config=$d/conf --stanza=demo archive-push %p'" >>data/postgresql.conf
}
start() { "$bin/pg_ctl" -D "$1" -l "$1.log" -w start "${@:2}" >/dev/null; }
stop() { "$bin/pg_ctl" -D data -m fast -w stop >/dev/null; }
sql() { "$bin/psql" -XAtqc "$1"; }

create
pgbackrest stanza-create --no-online
start data
sql "CREATE TABLE t (n int)"
pgbackrest backup --type=full --repo1-bundle
older=$(basename repo/backup/demo/*F)
stop
mv data original
create
pgbackrest stanza-upgrade --no-online
rm -r data
mv original data
pgbackrest stanza-upgrade --no-online
start data
sql "INSERT INTO t VALUES (1)"
pgbackrest check # switches to a new segment
pgbackrest backup --type=full --repo1-bundle --no-expire-auto
stop

recover() {
	pgbackrest restore --set="$older" --pg1-path="$d/$1" --archive-mode=off >&2
	start "$1"
	for _ in $(seq 300); do [ "$(sql "SELECT pg_is_in_recovery()")" != f ] || break; sleep 0.2; done
	sql "SELECT count(*) FROM t WHERE NOT pg_is_in_recovery()"
	"$bin/pg_ctl" -D "$1" -m immediate -w stop >/dev/null
}
before=$(recover before)
pgbackrest expire
after=$(recover after)
echo "rows before expire: $before, after expire: $after"
[ "$before $after" = "1 0" ] || { echo "the behavior has changed"; exit 1; }
