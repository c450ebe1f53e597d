# The first process of a machine. It runs in new namespaces, in the directory where the machine's disk is mounted.
# usage: boot.sh SYSTEM [SOURCE TARGET ro|rw]...
set -euo pipefail
read -r _ # The network is ready.
mount --make-rprivate /
mount -t overlay overlay -o "lowerdir=$1,upperdir=$PWD/upper,workdir=$PWD/work" root
cd root
for ((i = 2; i < $#; i += 3)); do
	mount --bind --mkdir -o "${@:i+2:1}" "${@:i:1}" ".${@:i+1:1}"
done
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys # shared with the host
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev # no consoles
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/ptmx dev

# The journal is copied to a shared directory, because a power loss would drop its end. The copy continues during a shutdown.
mkdir -p run/systemd/system/multi-user.target.wants run/systemd/journald.conf.d
printf '%s\n' '[Journal]' 'Storage=volatile' 'RateLimitBurst=0' >run/systemd/journald.conf.d/torture.conf
printf '%s\n' '[Unit]' 'DefaultDependencies=no' 'After=systemd-journald.service' \
	'[Service]' 'ExecStart=journalctl --follow --no-tail --output=short-precise' \
	'StandardOutput=append:/mnt/report/%H.log' >run/systemd/system/copy-journal.service
ln -s ../copy-journal.service run/systemd/system/multi-user.target.wants/

mkdir -p outside
pivot_root . outside
umount -l outside
exec env -i container=torture PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --unit=multi-user.target
