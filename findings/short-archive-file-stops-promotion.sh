#!/usr/bin/env bash
# A standby ignores a partly written segment in the archive while it streams, and exits because of it when it is promoted.
#
# PostgreSQL 16.10 (conda-forge, pinned below). A primary that fails during `cp %p ...` leaves such a file. One would guess that it is
# harmless to a standby that has already replayed that segment. A promotion reads the last record again, asks the archive before
# pg_wal, and no longer tolerates a short file. Seen:
#
#     archive complete   promotion succeeded
#     archive short      promotion failed  FATAL:  archive file "000000010000000000000003" has wrong size: 1048576 instead of 16777216
#
# Exits with 1 when that changes.
# usage: findings/short-archive-file-stops-promotion.sh    (Linux with micromamba)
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
sql() { "$bin/psql" -XAtq -p "$1" -c "$2"; }

seen=
for archive in complete short; do
	rm -rf primary standby archive ./*.log
	mkdir archive
	"$bin/initdb" -D primary -U postgres -A trust >/dev/null
	"$bin/pg_ctl" -D primary -l primary.log -o "-k $d -h '' -p 5001" -w start >/dev/null
	"$bin/pg_basebackup" -p 5001 -D standby -R --checkpoint=fast
	"$bin/pg_ctl" -D standby -l standby.log -o "-k $d -h '' -p 5002 -c restore_command='cp $d/archive/%f %p'" -w start >/dev/null
	sql 5001 "CREATE TABLE t ()"
	segment=$(sql 5001 "SELECT pg_walfile_name(pg_switch_wal())")
	timeout 30 sh -c 'until [ -n "$("$0" -XAtq -p 5002 -c "SELECT to_regclass('\''t'\'')")" ]; do sleep 0.1; done' "$bin/psql"
	"$bin/pg_ctl" -D primary -m immediate -w stop >/dev/null
	cp "primary/pg_wal/$segment" archive
	[ $archive = complete ] || truncate -s 1M "archive/$segment"
	promotion=succeeded
	"$bin/pg_ctl" -D standby -t 10 -w promote >/dev/null 2>&1 || promotion=failed
	printf 'archive %-10s promotion %s  %s\n' $archive $promotion "$(grep -o 'FATAL:  archive file.*' standby.log || true)"
	seen+="$promotion $(grep -c 'FATAL:  archive file' standby.log || true);"
	[ ! -f standby/postmaster.pid ] || "$bin/pg_ctl" -D standby -m immediate -w stop >/dev/null
done
if [ "$seen" != "succeeded 0;failed 1;" ]; then
	echo "this finding is out of date"
	exit 1
fi
