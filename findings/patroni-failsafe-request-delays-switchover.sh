#!/usr/bin/env bash
# After one failsafe request, a Patroni replica does not take part in a switchover until a ttl has passed.
#
# Patroni 4.1.5 (Debian forky), with etcd 3.4.16 and PostgreSQL 16.10 (conda-forge). A leader that cannot reach the DCS sends
# POST /failsafe to the replicas. One would guess that they forget it once the leader has renewed its key again. Instead, for a ttl
# they take an absent leader key for that leader's, even if it was released for them. The script sends the leader's request itself,
# waits for two HA cycles, and switches over, with a ttl of 30 s. Seen:
#
#     without a failsafe request   the candidate was promoted within 15 s: yes
#     after a failsafe request     the candidate was promoted within 15 s: no
#
# Exits with 1 when that changes.
# usage: findings/patroni-failsafe-request-delays-switchover.sh    (as root on Debian 12, with micromamba and Patroni's Python modules)
set -euo pipefail
d=$(mktemp -d)
pids=()
end() {
	kill "${pids[@]}" 2>/dev/null || true
	wait
	rm -rf "$d"
}
trap end EXIT
"$(dirname "$0")/../.ci/suite-root.sh" -n forky "$d/patroni" patroni >/dev/null
cd "$d"
micromamba create -y -q -r "$d/root" -p "$d/env" --override-channels -c conda-forge postgresql=16.10 etcd=3.4.16 >/dev/null
chown 65534 "$d"
export HOME=$d LC_ALL=C PYTHONPATH=$d/patroni/usr/lib/python3/dist-packages
/usr/bin/python3 patroni/usr/bin/patroni --version
start() {
	setpriv --reuid=65534 --regid=65534 --clear-groups "$@" >>log 2>&1 &
	pids+=($!)
}
# await SECONDS COMMAND...
await() { timeout "$1" sh -c 'until "$@" >/dev/null; do sleep 0.2; done' - "${@:2}"; }

host=127.84.$((RANDOM % 250 + 1)).1
start env/bin/etcd --data-dir etcd --listen-client-urls "http://$host:2379" --advertise-client-urls "http://$host:2379" \
	--listen-peer-urls "http://$host:2380"
await 60 curl -sf "$host:2379/health"
for n in 1 2; do
	cat >pg$n.yml <<-END
		{scope: demo, name: pg$n, etcd3: {host: "$host:2379"}, restapi: {listen: "$host:800$n", connect_address: "$host:800$n"},
		 bootstrap: {dcs: {ttl: 30, loop_wait: 1, retry_timeout: 5, failsafe_mode: true}},
		 postgresql: {listen: "$host:500$n", connect_address: "$host:500$n", data_dir: $d/pg$n, bin_dir: $d/env/bin, pgpass: $d/pgpass$n,
		  parameters: {unix_socket_directories: $d}, pg_hba: [local all all trust, host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust],
		  authentication: {superuser: {username: postgres}, replication: {username: replicator}}}}
	END
	start /usr/bin/python3 patroni/usr/bin/patroni pg$n.yml
	await 120 sh -c "curl -s $host:800$n/patroni | grep '\"running\"'"
done

seen=
leader=1 candidate=2
for case in without after; do
	await 120 sh -c "curl -s $host:800$leader/cluster | grep streaming"
	if [ $case = after ]; then
		curl -sf "$host:800$candidate/failsafe" -o /dev/null \
			-d "{\"name\": \"pg$leader\", \"conn_url\": \"postgres://$host:500$leader/postgres\", \"api_url\": \"http://$host:800$leader/patroni\"}"
		sleep 2
	fi
	curl -s -m 2 "$host:800$leader/switchover" -d "{\"leader\": \"pg$leader\", \"candidate\": \"pg$candidate\"}" -o /dev/null || true
	promoted=yes
	await 13 curl -sf "$host:800$candidate/primary" || promoted=no
	printf '%-28s the candidate was promoted within 15 s: %s\n' "$case a failsafe request" $promoted
	seen+="$promoted;"
	leader=2 candidate=1
done
if [ "$seen" != "yes;no;" ]; then
	echo "this finding is out of date"
	exit 1
fi
