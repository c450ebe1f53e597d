#!/usr/bin/env bash
# pgJDBC tries only the first address of a host name, whereas libpq tries them all.
#
# pgJDBC 42.5.5-0+deb12u1 (Debian 12), OpenJDK 17 and PostgreSQL 17.10 (conda-forge); also seen with pgJDBC 42.7.14. Both drivers try each host
# of a list in turn, and libpq does the same with the addresses of one name. One would guess that a name for all servers is
# therefore as good as the list. Seen with a name that resolves to a closed port first, and then to the server:
#
#     db.example  Connection to db.example:PORT refused.
#     the list    connected
#
# So list the hosts in a JDBC URL. Exits with 1 when that changes.
# usage: findings/jdbc-tries-one-address.sh    (Debian 12 with micromamba, as a user that PostgreSQL accepts: not root)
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
"$bin/pg_ctl" -D data -l log -o "-k $d -h 127.0.0.1" -w start >/dev/null

printf '%s db.example\n' 127.0.0.2 127.0.0.1 >hosts
cat >Connect.java <<'END'
public class Connect {
    public static void main(String[] hosts) throws Exception {
        if (java.net.InetAddress.getAllByName("db.example").length != 2) throw new AssertionError("the name needs two addresses");
        for (String host : hosts) {
            System.out.print(host.contains(",") ? "the list    " : "db.example  ");
            try (var connection = java.sql.DriverManager.getConnection("jdbc:postgresql://" + host + "/postgres?user=postgres")) {
                System.out.println("connected");
            } catch (java.sql.SQLException e) {
                System.out.println(e.getMessage().replaceAll(" Check .*", ""));
            }
        }
    }
}
END
"$bin/java" -Djdk.net.hosts.file=hosts -cp jdbc/usr/share/java/postgresql.jar Connect.java \
	"db.example:$PGPORT" "127.0.0.2:$PGPORT,127.0.0.1:$PGPORT" | tee out
if ! grep -q '^db.example .* refused' out || ! grep -q '^the list  *connected' out; then
	echo "this finding is out of date"
	exit 1
fi
