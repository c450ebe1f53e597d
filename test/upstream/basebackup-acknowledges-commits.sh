#!/usr/bin/env bash
# pg_basebackup acknowledges synchronous commits: with synchronous_standby_names = '*' a backup under way counts as a standby.
#
# PostgreSQL 15 (Debian 12's packages, pinned below). One would guess that a commit waits until a server has it that could take over. But the second
# connection of pg_basebackup, which receives WAL (-X stream, the default), says how far it has flushed that whenever it has a replication slot, and it makes
# a temporary one by itself. The primary counts it like any standby, here as the only one:
#
#     pg_basebackup | streaming | sync
#
# So commits come through while no standby exists. If the backup is given up, or the primary lost, nobody has them. The same holds for a list of names when
# the backup's connection string gives one of them as application_name, as one does who reuses a standby's primary_conninfo. Name the standbys instead of
# '*', and give a backup a name of its own. Exits with 1 when that changes.
# usage: test/upstream/basebackup-acknowledges-commits.sh    (Debian 12 on amd64 or arm64, as a user that PostgreSQL accepts: not root)
set -euo pipefail
version=15.18-0+deb12u1
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
chmod 700 "$d"
cd "$d"
end() {
	[ -z "${backup:-}" ] || kill "$backup" 2>/dev/null || true
	[ ! -f "$d/data/postmaster.pid" ] || "$bin/pg_ctl" -D "$d/data" -m immediate -w stop >/dev/null || true
	wait
	rm -rf "$d"
}
trap end EXIT
for p in "postgresql-15=$version" "postgresql-client-15=$version" libpq5; do
	apt-get -q download "$p" >/dev/null
done
for deb in *.deb; do dpkg-deb -x "$deb" root; done
bin=$d/root/usr/lib/postgresql/15/bin
export LD_LIBRARY_PATH=$(dirname "$(find "$d/root" -name libpq.so.5)") PGHOST=$d PGPORT=6001 PGUSER=postgres PGDATABASE=postgres LC_ALL=C
"$bin/postgres" --version
sql() { "$bin/psql" -XAtq -F ' | ' -c "$1"; }

"$bin/initdb" -D data -U postgres -A trust >/dev/null
printf '%s\n' "port = 6001" "unix_socket_directories = '$d'" "listen_addresses = ''" "synchronous_standby_names = '*'" >>data/postgresql.conf
"$bin/pg_ctl" -D data -l log -w start >/dev/null
PGOPTIONS="-c synchronous_commit=local" sql "CREATE TABLE t (i int)"

# commits WHO: whether a commit comes through within five seconds.
commits() {
	if timeout 5 "$bin/psql" -XAtqc "INSERT INTO t VALUES (1)" 2>/dev/null; then echo "$1: the commit was acknowledged"; else echo "$1: the commit waits"; fi
}
commits "no standby" | tee before
# It takes some twenty seconds for a new cluster's 22 MB.
"$bin/pg_basebackup" -D copy --checkpoint=fast --max-rate=1M --status-interval=1 2>errors &
backup=$!
for _ in $(seq 100); do
	[ -z "$(sql "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'")" ] || break
	sleep 0.1
done
(sleep 1; sql "SELECT pg_switch_wal()" >/dev/null) & # it flushes what is complete
commits "a backup is under way" | tee during
sql "SELECT application_name, state, sync_state FROM pg_stat_replication WHERE state = 'streaming'"
kill -0 "$backup" || { echo "the backup ended too early"; exit 1; }
if ! grep -q "waits" before || ! grep -q "acknowledged" during; then
	echo "the behavior has changed"
	exit 1
fi
