#!/usr/bin/env bash
# A physical slot that was invalidated can be streamed from again, and pg_replication_slots then stops calling it lost.
#
# PostgreSQL 17.10 (conda-forge, pinned below). A slot exceeds max_slot_wal_keep_size. Its consumer gets the missing WAL elsewhere,
# as a standby does from an archive, and connects again. One would guess that the slot is refused, or becomes valid, or stays lost.
# Seen (wal_status, invalidation_reason, active):
#
#     before: lost|wal_removed|f
#     in use: unreserved|wal_removed|t
#
# Monitoring that looks for wal_status = 'lost' misses this slot, although it is still invalid. Exits with 1 when that changes.
# usage: test/upstream/invalidated-slot-looks-unreserved.sh    (Linux with micromamba)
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
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=17.10 >/dev/null
bin=$d/env/bin
"$bin/postgres" --version
sql() { "$bin/psql" -p "$1" -XAtqc "$2"; }

"$bin/initdb" -D a -U postgres -A trust --wal-segsize=1 >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "max_slot_wal_keep_size = 1MB" >>a/postgresql.conf
"$bin/pg_ctl" -D a -l a.log -o '-p 6001' -w start >/dev/null
sql 6001 "SELECT pg_create_physical_replication_slot('b', true)" >/dev/null
for i in 1 2 3 4 5; do sql 6001 "CREATE TABLE t$i (); SELECT pg_switch_wal(); CHECKPOINT" >/dev/null; done
slot() { sql 6001 "SELECT wal_status, invalidation_reason, active FROM pg_replication_slots WHERE slot_name = 'b'"; }
before=$(slot)
echo "before: $before"

"$bin/pg_basebackup" -p 6001 -D b -R --checkpoint=fast
"$bin/pg_ctl" -D b -l b.log -o '-p 6002 -c primary_slot_name=b' -w start >/dev/null
for _ in $(seq 60); do
	after=$(slot)
	[[ $after = lost* ]] || break
	sleep 0.5
done
echo "in use: $after"
if [ "$before $after" != "lost|wal_removed|f unreserved|wal_removed|t" ]; then
	echo "the behavior has changed"
	exit 1
fi
