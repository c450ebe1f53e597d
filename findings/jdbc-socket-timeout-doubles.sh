#!/usr/bin/env bash
# Over TLS, pgJDBC's socketTimeout takes twice as long as it says.
#
# pgJDBC 42.5.5-0+deb12u1 (Debian 12), OpenJDK 17 and PostgreSQL 17.10 (conda-forge); also seen with pgJDBC 42.7.14. socketTimeout is the driver's
# only way to give up on a server that has stopped responding. One would guess that the statement fails after that time. Seen with
# socketTimeout=4 and a statement that takes longer:
#
#     sslmode=disable  4 s
#     sslmode=require  8 s
#
# So allow twice the timeout for a failover. Exits with 1 when that changes.
# usage: findings/jdbc-socket-timeout-doubles.sh    (Debian 12 with micromamba, as a user that PostgreSQL accepts: not root)
set -euo pipefail
[ "$(id -u)" != 0 ] || exec setpriv --reuid=65534 --regid=65534 --clear-groups env HOME=/tmp bash "$(realpath "$0")"

d=$(mktemp -d)
cd "$d"
end() {
	[ ! -f data/postmaster.pid ] || "$bin/pg_ctl" -D data -m immediate -w stop >/dev/null || true
	rm -rf "$d"
}
trap end EXIT
export HOME=$d PGPORT=$((20000 + RANDOM % 10000)) LC_ALL=C
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=17.10 openjdk=17 >/dev/null
bin=$d/env/bin
apt-get -qq download libpostgresql-jdbc-java=42.5.5-0+deb12u1
dpkg-deb -x libpostgresql-jdbc-java_*.deb jdbc
"$bin/java" --version | sed -n 1p
"$bin/initdb" -D data -U postgres -A trust >/dev/null
"$bin/openssl" req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout data/server.key -out data/server.crt 2>/dev/null
chmod 600 data/server.key
"$bin/pg_ctl" -D data -l log -o "-k $d -h 127.0.0.1 -c ssl=on" -w start >/dev/null

cat >Timeout.java <<'END'
public class Timeout {
    public static void main(String[] args) throws Exception {
        for (String mode : new String[] {"disable", "require"}) {
            var connection = java.sql.DriverManager.getConnection(args[0] + mode);
            long began = System.nanoTime();
            try {
                connection.createStatement().execute("SELECT pg_sleep(30)");
            } catch (java.sql.SQLException e) {
                System.out.printf("sslmode=%s  %d s%n", mode, (System.nanoTime() - began) / 1_000_000_000);
            }
        }
    }
}
END
"$bin/java" -cp jdbc/usr/share/java/postgresql.jar Timeout.java \
	"jdbc:postgresql://127.0.0.1:$PGPORT/postgres?user=postgres&socketTimeout=4&sslmode=" | tee out
if ! grep -q 'disable  [45] s' out || ! grep -q 'require  [89] s' out; then
	echo "this finding is out of date"
	exit 1
fi
