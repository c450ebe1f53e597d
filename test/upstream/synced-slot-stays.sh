#!/usr/bin/env bash
# A standby's synchronized logical slot can be dropped by nobody once its upstream is a standby, too, and holds WAL back until the disk is full.
#
# PostgreSQL 17.10 (conda-forge, pinned below). From version 17 on a standby keeps copies of the primary's failover slots (sync_replication_slots). Drop one on the
# primary, and the copy goes with the next synchronization. Now the primary is turned into a standby, as in a planned move to another site, and the slot is
# dropped there. One would guess that the copy goes as before, or can be dropped by hand. Seen on the standby behind it:
#
#     SELECT pg_sync_replication_slots()        ERROR:  cannot synchronize replication slots from a standby server
#     SELECT pg_drop_replication_slot('l')      ERROR:  cannot drop replication slot "l"
#
# The copy keeps its restart_lsn for as long as this lasts. What helps is a promotion, or to remove pg_replslot/l while the server is stopped. So drop such slots
# before the primary becomes a standby, and wait until the copies are gone. Exits with 1 when that changes.
# usage: test/upstream/synced-slot-stays.sh    (Linux with micromamba, as a user that PostgreSQL accepts: not root)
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
sql() { "$bin/psql" -p "$1" -XAtqc "$2" 2>&1 | grep -v '^DETAIL\|^HINT' || true; }

"$bin/initdb" -D a -U postgres -A trust >/dev/null
printf '%s\n' "port = 6001" "unix_socket_directories = '$d'" "listen_addresses = ''" "wal_level = logical" "hot_standby_feedback = on" >>a/postgresql.conf
"$bin/pg_ctl" -D a -l a.log -w start >/dev/null
sql 6001 "SELECT pg_create_physical_replication_slot('b')" >/dev/null
"$bin/pg_basebackup" -p 6001 -D b -R -S b --checkpoint=fast
printf '%s\n' "port = 6002" "primary_conninfo = 'host=$d port=6001 user=postgres dbname=postgres'" >>b/postgresql.conf
sed -i /primary_conninfo/d b/postgresql.auto.conf
"$bin/pg_ctl" -D b -l b.log -w start >/dev/null
sql 6001 "SELECT pg_create_logical_replication_slot('l', 'pgoutput', false, false, true)" >/dev/null

# A copy is complete when the standby has what the slot needs, which a record of running transactions tells.
for _ in $(seq 60); do
	sql 6001 "SELECT pg_log_standby_snapshot(); SELECT pg_replication_slot_advance('l', pg_current_wal_lsn())" >/dev/null
	sql 6002 "SELECT pg_sync_replication_slots()" >/dev/null
	[ "$(sql 6002 "SELECT synced AND NOT temporary FROM pg_replication_slots WHERE slot_name = 'l'")" != t ] || break
	sleep 0.5
done
echo "the standby has a copy: $(sql 6002 "SELECT slot_name, synced, restart_lsn FROM pg_replication_slots")"

"$bin/pg_ctl" -D a -m fast -w stop >/dev/null
touch a/standby.signal
"$bin/pg_ctl" -D a -l a.log -w start >/dev/null
sql 6001 "SELECT pg_drop_replication_slot('l')" >/dev/null
echo "left on the former primary: $(sql 6001 "SELECT string_agg(slot_name, ' ') FROM pg_replication_slots")"
sql 6002 "SELECT pg_sync_replication_slots()" | tee sync
sql 6002 "SELECT pg_drop_replication_slot('l')" | tee drop
echo "left on the standby: $(sql 6002 "SELECT slot_name, restart_lsn FROM pg_replication_slots")"
if ! grep -q "from a standby" sync || ! grep -q "cannot drop" drop || [ -z "$(sql 6002 "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'l'")" ]; then
	echo "the behavior has changed"
	exit 1
fi
