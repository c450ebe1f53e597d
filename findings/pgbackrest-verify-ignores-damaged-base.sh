#!/usr/bin/env bash
# pgBackRest's verify calls a differential backup valid although a file that it needs is missing.
#
# pgBackRest 2.60.0 and PostgreSQL 15, with repo1-bundle. The repository has a full and a differential backup, and loses a bundle of the
# full one.
#
# One would guess that "status: valid" means that the backup can be restored, since verify counts the files that it takes from the full
# backup among those that it has checked. Seen:
#
#     full: invalid        differential: valid        restore of the differential backup: fails
#
# So the status of a backup must be combined with that of its base. Exits with 1 when that changes.
# usage: findings/pgbackrest-verify-ignores-damaged-base.sh    (Debian 12)
set -euo pipefail
version=2.60.0
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

suite_root=$(realpath "$(dirname "$0")/../.ci/suite-root.sh")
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

create
pgbackrest stanza-create --no-online
start data
pgbackrest backup --type=full --repo1-bundle
pgbackrest backup --type=diff --repo1-bundle
pgbackrest restore --pg1-path="$d/intact"
rm repo/backup/demo/*F/bundle/1
pgbackrest verify --output=text --verbose --job-retry=0 | tee verified
seen=$(sed -nE 's/^  backup: [^,]*, status: ([a-z]+).*/\1/p' verified | xargs)
if pgbackrest restore --pg1-path="$d/restored" --job-retry=0; then seen+=" restored"; fi
[ "$seen" = "invalid valid" ] || { echo "this finding is out of date: $seen"; exit 1; }
