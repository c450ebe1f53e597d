#!/usr/bin/env bash
# A base backup that fails on one damaged page leaves pg_stat_database.checksum_failures at zero.
#
# PostgreSQL 16.10 (conda-forge, pinned below). One would guess that monitoring this counter reveals every checksum failure that the
# server has reported. A base backup counts them only if a file has more than one. Seen:
#
#     damaged pages 1  backup failed  checksum_failures 0
#     damaged pages 2  backup failed  checksum_failures 2
#
# Exits with 1 when that changes.
# usage: findings/basebackup-leaves-checksum-uncounted.sh    (Linux with micromamba)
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
sql() { "$bin/psql" -XAtqc "$1"; }

"$bin/initdb" -D a -U postgres -A trust --data-checksums >/dev/null
"$bin/pg_ctl" -D a -l a.log -o "-k $d -h '' -c autovacuum=off" -w start >/dev/null
sql "CREATE TABLE t AS SELECT generate_series(1, 10000)"
sql CHECKPOINT
file=a/$(sql "SELECT pg_relation_filepath('t')")
seen=
for page in 1 2; do
	printf changed | dd of="$file" bs=1 seek=$((page * 8192 + 4000)) conv=notrunc status=none
	backup=succeeded
	"$bin/pg_basebackup" --target=blackhole --wal-method=none --checkpoint=fast 2>/dev/null || backup=failed
	count=$(sql "SELECT sum(checksum_failures) FROM pg_stat_database")
	echo "damaged pages $page  backup $backup  checksum_failures $count"
	seen+="$backup $count;"
done
if [ "$seen" != "failed 0;failed 2;" ]; then
	echo "this finding is out of date"
	exit 1
fi
