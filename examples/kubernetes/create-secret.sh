#!/bin/sh
# usage: create-secret.sh [OPTION OF KUBECTL...]
#
# Creates the Secret with the cluster's certificate authority, its passwords and the key of its protected settings.
set -eu
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 10950 -subj "/CN=pgregent CA $(openssl rand -hex 4)" \
	-addext keyUsage=critical,keyCertSign,cRLSign -keyout "$dir/ca.key" -out "$dir/ca.crt"
for file in superuser.password replication.password rewind.password monitor.password cluster.key; do
	openssl rand -hex 32 >"$dir/$file"
done
kubectl create secret generic demo --from-file "$dir" "$@"
