#!/usr/bin/env bash
# pg_conf_load_time() can be older than the pg_hba.conf that the server is using.
#
# PostgreSQL 17.10 (conda-forge, pinned below). No view shows the loaded pg_hba rules, so tools compare the file's modification time with
# pg_conf_load_time(), "the time when the server configuration files were last loaded". If postgresql.conf names an unknown parameter, a
# reload logs "no changes were applied" and leaves that time alone. One would guess that nothing was loaded, but pg_hba.conf was. Seen:
#
#     load time unchanged: t
#     FATAL:  pg_hba.conf rejects connection for host "[local]", user "postgres", database "template1", no encryption
#
# What helps: in that state, no row of pg_file_settings is marked as applied. Exits with 1 when that changes.
# usage: test/upstream/reload-time-misses-hba.sh    (Linux with micromamba, as a user that PostgreSQL accepts: not root)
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

"$bin/initdb" -D data -U postgres -A trust >/dev/null
printf '%s\n' "unix_socket_directories = '$d'" "listen_addresses = ''" >>data/postgresql.conf
"$bin/pg_ctl" -D data -l log -w start >/dev/null
before=$(sql "SELECT pg_conf_load_time()")

echo "unknown_parameter = 1" >>data/postgresql.conf
sed -i '1i local template1 all reject' data/pg_hba.conf
"$bin/pg_ctl" -D data reload >/dev/null
for _ in $(seq 100); do
	refusal=$(PGDATABASE=template1 sql "SELECT" | grep -o 'FATAL.*') && break
	sleep 0.1
done
unchanged=$(sql "SELECT pg_conf_load_time() = '$before'")
printf '%s\n' "load time unchanged: $unchanged" "$refusal"
if [ "$unchanged" != t ] || [ -z "$refusal" ] || ! grep -q 'no changes were applied' log ||
	[ "$(sql "SELECT count(*) FROM pg_file_settings WHERE applied")" != 0 ]; then
	echo "the behavior has changed"
	exit 1
fi
