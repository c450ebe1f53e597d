#!/usr/bin/env bash
# During a fast shutdown, an open session can read a commit that no synchronous standby has and that was never acknowledged.
#
# PostgreSQL 17.10 (conda-forge, pinned below). A commit that waits for a synchronous standby is invisible to other sessions, and a fast
# shutdown disconnects its client without an acknowledgment. One would guess that the shutdown is therefore a safe way to fence a primary
# that has lost its standbys. But the termination of the waiting session completes its commit, and the postmaster terminates one session
# after the other, the newest first. Seen in an older session that queries the table in a loop:
#
#     NOTICE:  read 1 row
#     FATAL:  terminating connection due to administrator command
#
# It is a race, which the script widens with idle sessions and a low priority for the postmaster, and tries up to ten times. What helps is
# an immediate shutdown, or to suspend all sessions until each has been signaled. Exits with 1 when that changes.
# usage: test/upstream/fast-shutdown-reveals-waiting-commit.sh    (Linux with micromamba, as a user that PostgreSQL accepts: not root)
set -euo pipefail
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
cd "$d"
end() {
	[ ! -f data/postmaster.pid ] || "$bin/pg_ctl" -D data -m immediate -w stop >/dev/null || true
	rm -rf "$d"
}
trap end EXIT
export HOME=$d PGHOST=$d PGUSER=postgres PGDATABASE=postgres LC_ALL=C
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=17.10 >/dev/null
bin=$d/env/bin
"$bin/postgres" --version
sql() { "$bin/psql" -XAtqc "$1" 2>&1 || true; }
# await N CONDITION: waits until N other sessions meet the condition.
await() {
	for _ in $(seq 300); do
		[ "$(sql "SELECT count(*) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND $2")" != "$1" ] || return 0
		sleep 0.1
	done
	echo "timed out waiting for $2"
	exit 2
}

"$bin/initdb" -D data -U postgres -A trust >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" "synchronous_standby_names = absent" >>data/postgresql.conf
for try in $(seq 10); do
	"$bin/pg_ctl" -D data -l log -w start >/dev/null
	sql "SET synchronous_commit = local; CREATE TABLE t$try ()"
	sql "DO \$\$ BEGIN WHILE NOT EXISTS (SELECT FROM t$try) LOOP END LOOP; RAISE NOTICE 'read 1 row'; PERFORM pg_sleep(9); END \$\$" >reader &
	await 1 "query LIKE 'DO %'"
	for _ in $(seq 60); do sql "SELECT pg_sleep(60)" >/dev/null & done
	await 60 "wait_event = 'PgSleep'"
	sql "INSERT INTO t$try DEFAULT VALUES" >/dev/null &
	await 1 "wait_event = 'SyncRep'"
	chrt --idle --pid 0 "$(head -n 1 data/postmaster.pid)"
	"$bin/pg_ctl" -D data -m fast -w stop >/dev/null
	wait
	if grep -q 'read 1 row' reader; then
		grep -E '^(NOTICE|FATAL)' reader
		exit 0
	fi
done
echo "the behavior has changed"
exit 1
