#!/usr/bin/env bash
# usage: kubernetes.sh [FILE]
#
# Gets the API server of Kubernetes, unless it is in the cache already (PGREGENT_CACHE, see env), and prints where it is: with micromamba from
# conda-forge where that is installed, which takes seconds; otherwise it builds the one that test/servers/kubernetes/go.mod
# pins, which takes minutes. FILE, when given, becomes a link to it. Several may run at once; a file that exists is whole.
set -euo pipefail
umask 022
file=${1:-}
case $file in "" | /*) ;; *) file=$PWD/$file ;; esac
cd "$(dirname "$0")/../test/servers/kubernetes"

if [ -n "${PGREGENT_CACHE:-}" ]; then cache=$PGREGENT_CACHE
elif [ "$(id -u)" = 0 ]; then cache=/var/cache/pgregent
else cache=${XDG_CACHE_HOME:-$HOME/.cache}/pgregent; fi

version=$(sed -nE 's|^[[:space:]]*(require )?k8s\.io/kubernetes v([^ ]+).*|\2|p' go.mod)
[ -n "$version" ] || { echo "kubernetes.sh: $PWD/go.mod does not pin k8s.io/kubernetes" >&2; exit 1; }
forge=1.34.3 # the newest that conda-forge has
mkdir -p "$cache/bin"

# there: the server in the cache, if any.
there() {
	local v
	for v in "$version" "$forge"; do
		if [ -x "$cache/bin/kube-apiserver-$v" ]; then echo "$cache/bin/kube-apiserver-$v"; return; fi
	done
	return 1
}

# download gets it from conda-forge; it fails where that does not work.
download() {
	command -v micromamba >/dev/null || return
	work=$(mktemp -d)
	timeout 300 micromamba create -y -q -r "$work/root" -p "$work/env" --override-channels -c conda-forge --no-deps "kubernetes-server=$forge" >&2 &&
		"$work/env/bin/kube-apiserver" --version >&2 && install -m 755 "$work/env/bin/kube-apiserver" "$cache/bin/.kube-apiserver.new" &&
		mv "$cache/bin/.kube-apiserver.new" "$cache/bin/kube-apiserver-$forge"
}

build() {
	# Not in the workspace: the server is built with the versions that its own module pins.
	GOWORK=off GOFLAGS=-mod=readonly CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X k8s.io/component-base/version.gitVersion=v$version" -o "$cache/bin/.kube-apiserver.new" k8s.io/kubernetes/cmd/kube-apiserver >&2
	"$cache/bin/.kube-apiserver.new" --version >&2
	mv "$cache/bin/.kube-apiserver.new" "$cache/bin/kube-apiserver-$version"
}

if ! bin=$(there); then
	exec 8>"$cache/bin/.kubernetes.lock"
	flock -w 1800 8 || { echo "kubernetes.sh: another run has held $cache/bin/.kubernetes.lock for half an hour" >&2; exit 1; }
	if ! bin=$(there); then # nobody got it while we waited
		work=
		trap 'rm -rf "$cache/bin/.kube-apiserver.new" ${work:+"$work"}' EXIT
		download || build
		bin=$(there)
	fi
fi

if [ -n "$file" ] && [ "$file" != "$bin" ] && [ "$(readlink "$file" || true)" != "$bin" ]; then
	link=$(mktemp -u "$file.XXXXXX")
	ln -s "$bin" "$link"
	mv -T "$link" "$file"
fi
echo "$bin"
