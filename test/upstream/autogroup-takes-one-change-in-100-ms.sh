#!/usr/bin/env bash
# Linux lets all unprivileged processes together change one autogroup in 100 ms, and refuses the others.
#
# Where the kernel schedules processes by session (sched(7), sched_autogroup_enabled), a nice value counts only among the processes of one session. To come
# before others a daemon writes to /proc/self/autogroup, for which it needs CAP_SYS_NICE. The limit is one for the whole machine and not one for each
# process or group: two daemons that start together, or one that starts its helper at once, get one change, and the other write fails with EAGAIN ("Resource
# temporarily unavailable"). sched(7) does not say so. Only CAP_SYS_ADMIN goes without the limit, so that nobody sees this who tries it as root.
#
# Seen on Linux 6.18, with setpriv of util-linux 2.38.1. Two sessions, one after the other without a pause, and a third after a second:
#
#     0: changed
#     0: Resource temporarily unavailable
#     1: changed
#
# Exits with 1 when that changes.
# usage: test/upstream/autogroup-takes-one-change-in-100-ms.sh    (as root, on a machine with autogroups; it runs as the user nobody)
set -euo pipefail
[ "$(cat /proc/sys/kernel/sched_autogroup_enabled)" = 1 ] || { echo "autogroups are off here"; exit 2; }
uname -r
setpriv --version
change() {
	setsid -w setpriv --reuid nobody --regid nogroup --clear-groups --inh-caps -all,+sys_nice --ambient-caps -all,+sys_nice \
		bash -c 'echo 5 >/proc/self/autogroup && echo changed' 2>&1 | sed "s/.*: /$1: /; s/^changed/$1: changed/"
}
seen=$(
	sleep 1
	change 0
	change 0
	sleep 1
	change 1
)
echo "$seen"
[ "$seen" = "0: changed
0: Resource temporarily unavailable
1: changed" ] || { echo "the behavior has changed"; exit 1; }
