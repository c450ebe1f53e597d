#!/usr/bin/env bash
# libpq's tcp_user_timeout disconnects a COPY from a healthy server that is merely slow to read.
#
# PostgreSQL 17.10 (conda-forge, pinned below), on Linux 7.3. tcp_user_timeout is the usual way to make a client notice a dead
# machine, and is described as a limit on the time for which data may remain unacknowledged. One would guess that it never affects a server
# whose kernel answers every packet. But Linux also applies it while the peer's receive window is closed. A COPY FROM STDIN whose backend
# pauses for longer, here in a trigger, fills the window. Seen with tcp_user_timeout=2000 and a pause of 6 s:
#
#     with the timeout:     server closed the connection unexpectedly
#     without the timeout:  COPY 400000
#
# So do not set it for bulk loads, nor in a proxy. Exits with 1 when that changes.
# usage: test/upstream/tcp-user-timeout-aborts-copy.sh    (Linux with micromamba, as a user that PostgreSQL accepts: not root)
set -euo pipefail
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
cd "$d"
end() {
	[ ! -f data/postmaster.pid ] || "$bin/pg_ctl" -D data -m immediate -w stop >/dev/null || true
	rm -rf "$d"
}
trap end EXIT
export HOME=$d PGHOST=127.0.0.1 PGPORT=$((20000 + RANDOM % 10000)) PGUSER=postgres PGDATABASE=postgres LC_ALL=C
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=17.10 >/dev/null
bin=$d/env/bin
"$bin/postgres" --version
uname -sr | cut -d- -f1

"$bin/initdb" -D data -U postgres -A trust >/dev/null
"$bin/pg_ctl" -D data -l log -o "-k $d -h 127.0.0.1" -w start >/dev/null
"$bin/psql" -Xq -c "CREATE TABLE t (line text)" \
	-c "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(6); RETURN NEW; END'" \
	-c "CREATE TRIGGER pause BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.line::numeric = 1) EXECUTE FUNCTION pause()"
seq -f '%0100.0f' 400000 >rows
load() { timeout 60 "$bin/psql" -X "$1" -c "COPY t FROM STDIN" <rows 2>&1 | sed -n 1p || true; }

with=$(load tcp_user_timeout=2000)
without=$(load tcp_user_timeout=0)
echo "with the timeout:     $with"
echo "without the timeout:  $without"
if [[ $with == COPY* || $without != "COPY 400000" ]]; then
	echo "the behavior has changed"
	exit 1
fi
