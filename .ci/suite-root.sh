#!/usr/bin/env bash
# usage: suite-root.sh [-n] SUITE[,SUITE...] DIR PACKAGE...
#
# Unpacks packages from other Debian suites under DIR without installing them. apt runs in a private root with its own
# package lists and an empty dpkg status. Every extracted ELF program is patched to use the loader and libraries of its
# suite, so that DIR/usr/lib/postgresql/18/bin/postgres runs on an older system. The script uses the system's apt mirror
# and does not need root.
#
# With several suites, the named packages are taken in the newest version available, and their dependencies from the
# first suite that has them. experimental always comes last.
#
#   -n   unpack only the named packages, without dependencies (for programs run by the system's interpreter)
#
# DIR/.suite-root records the request, and repeating it returns immediately. A directory without that file is left over
# from an interrupted run and is rebuilt.
set -euo pipefail
umask 022

fail() { echo "suite-root.sh: $*" >&2; exit 1; }

closure=yes request=
if [ "${1:-}" = -n ]; then closure=no request="-n "; shift; fi
[ $# -ge 3 ] || { sed -n '2s/^# //p' "$0" >&2; exit 2; }
suite=$1 dir=$2
shift 2

request+="$suite $*"
if [ -f "$dir/.suite-root" ] && [ "$(cat "$dir/.suite-root")" = "$request" ]; then exit 0; fi
for tool in apt-get dpkg-deb patchelf; do
	command -v "$tool" >/dev/null || fail "$tool is missing; install it (apt-get install apt dpkg patchelf)"
done

from=$("${BASH_SOURCE%/*}/mirror")
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
[ -r "$keyring" ] || fail "$keyring is missing; install debian-archive-keyring"

private=$(mktemp -d)
trap 'rm -rf "$private"' EXIT
chmod 755 "$private"
mkdir -p "$private/lists/partial" "$private/cache/archives/partial" "$private/debs"
: >"$private/status"
priority=600
printf 'Package: %s\nPin: version *\nPin-Priority: %d\n' "$*" $priority >"$private/preferences"
for one in ${suite//,/ }; do
	echo "deb [signed-by=$keyring] $from $one main" >>"$private/sources.list"
	printf '\nPackage: *\nPin: release n=%s\nPin-Priority: %d\n' "$one" $((priority -= 10)) >>"$private/preferences"
done

private_apt() {
	apt-get -qq \
		-o Dir::Etc::SourceList="$private/sources.list" -o Dir::Etc::SourceParts=/dev/null \
		-o Dir::Etc::Preferences="$private/preferences" -o Dir::Etc::PreferencesParts=/dev/null \
		-o Dir::State="$private" -o Dir::State::Lists="$private/lists" -o Dir::State::Status="$private/status" \
		-o Dir::Cache="$private/cache" -o Debug::NoLocking=1 -o APT::Sandbox::User="$(id -un)" \
		-o Acquire::Languages=none -o Acquire::Retries=3 "$@"
}

private_apt update >&2
if [ "$closure" = yes ]; then
	private_apt -y --no-install-recommends --download-only install "$@" >/dev/null
	mv "$private"/cache/archives/*.deb "$private/debs/"
else
	(cd "$private/debs" && private_apt download "$@" >/dev/null)
fi

rm -rf "$dir"
mkdir -p "$dir"
dir=$(cd "$dir" && pwd)
for deb in "$private"/debs/*.deb; do dpkg-deb -x "$deb" "$dir"; done

if [ "$closure" = yes ]; then
	loader=$(find "$dir" -type f -name 'ld-linux*.so.*' -print -quit)
	[ -n "$loader" ] || fail "no dynamic loader among the packages of $suite"
	libraries=$(find "$dir" -maxdepth 3 -type d -path '*/lib/*-linux-gnu*' | paste -sd:)
	# Use DT_RPATH, because DT_RUNPATH does not apply to indirect dependencies. The loader, libc and the other libraries
	# are not modified.
	while IFS= read -r -d '' file; do
		[ "$(LC_ALL=C head -c 4 "$file" | tr -d '\0')" = $'\x7fELF' ] || continue
		if patchelf --print-interpreter "$file" >/dev/null 2>&1; then patchelf --set-interpreter "$loader" "$file"; fi
		patchelf --force-rpath --set-rpath "$libraries" "$file"
	done < <(find "$dir" -type f \( -path "$dir/usr/bin/*" -o -path "$dir/usr/sbin/*" -o -path "$dir/usr/lib/postgresql/*" -o -path "$dir/usr/lib/chromium/*" \) \( -perm -u+x -o -name '*.so' \) -print0 2>/dev/null)
fi

echo "$request" >"$dir/.suite-root"
