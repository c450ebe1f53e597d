#!/usr/bin/env bash
# Patroni 4.1.5, synchronous_mode quorum: a standby may be promoted alone although it is not known to have any
# acknowledged commit.
#
# Its QuorumStateResolver keeps the promise "every set of standbys that can acknowledge a commit has a member in common
# with every set that can promote another leader" for commits that are made from now on. One would expect that it also
# waits until the standby that is left has received what was acknowledged before, because its caller tells it how many
# standbys have (numsync_confirmed). But 0, which is also what it hears right after a failover, is taken for "as many as
# the present votes count on". So in this state
#
#   leader a; b and c vote, and two of the three have to agree (quorum 1)
#   synchronous_standby_names was ANY 1 (b,c), every commit so far was acknowledged by c, and c has just gone
#   b streams, and has not caught up: numsync_confirmed is 0
#
# the next two steps, taken one after the other without a look in between, are "commits wait for b" and "b may be promoted
# without anybody's vote". When a is lost before b has caught up, b leads without those commits. Waiting with the second
# step until b has flushed what was there at the first closes it.
#
# Output seen (Debian's package, Python 3.11):
#   4.1.5
#   sync 1 ['b']
#   quorum 0 ['b']
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
"$(dirname "$0")/../../.ci/suite-root.sh" -n forky "$dir/root" patroni >/dev/null
got=$(PYTHONPATH="$dir/root/usr/lib/python3/dist-packages" /usr/bin/python3 - <<'P'
from patroni.quorum import QuorumStateResolver
from patroni.version import __version__
print(__version__)
steps = QuorumStateResolver(leader='a', quorum=1, voters=['b', 'c'], numsync=1, sync=['b', 'c'], numsync_confirmed=0,
                            active=['b'], sync_wanted=1, leader_wanted='a')
for kind, leader, number, names in steps:
    print(kind, number, sorted(names))
P
)
echo "$got"
[ "$got" = "$(printf "4.1.5\nsync 1 ['b']\nquorum 0 ['b']")" ] || { echo "the behavior has changed" >&2; exit 1; }
