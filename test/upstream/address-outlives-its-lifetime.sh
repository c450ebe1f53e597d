#!/usr/bin/env bash
# Linux keeps an IP address for minutes after its lifetime has ended, if the machine has nothing to do.
#
# "ip address add ... valid_lft 10" looks like a way to have an address go when whoever renews it has died: the kernel takes it away by itself. But since
# Linux 5.18 (IPv6) and 6.13 (IPv4) it looks for addresses that are over by deferrable work, one item for each network namespace. Its timer wakes no
# processor that sleeps. So the address stays, and answers, until that processor has something else to do for as long as a tick. A machine whose
# database has just died has little to do.
#
# Here a kernel boots with one small program as its only process. Eight times it gives lo two addresses that live for 10 s, from one processor after the
# other, and waits until they are gone. Seen on Linux 7.2.13, in seconds after their end:
#
#     0.5  265.4  0.2  291.1  257.9  33.4  2.3  0.2
#
# On 6.12 it was 0.2 s for IPv4, whose work was not deferrable then. Without "nowatchdog" it was up to 1.5 s: the lockup detector wakes each processor
# every 4 s. Many virtual machines have none.
# Exits with 1 when the addresses go in time.
# usage: test/upstream/address-outlives-its-lifetime.sh [PACKAGE]    (Debian on amd64 with gcc, python3 and qemu-system-x86; PACKAGE is a kernel of Debian sid; takes up to half an hour)
set -euo pipefail
package=${1:-linux-binary-7.2.13+deb14-cloud-amd64}
unpack=$(realpath "$(dirname "$0")/../../.ci/suite-root.sh")
d=$(mktemp -d)
trap 'rm -rf "$d"' EXIT
cd "$d"
"$unpack" -n sid "$d/root" "$package"
kernel=$(find root -name 'vmlinuz*' | head -n 1)

cat >init.c <<'C'
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/reboot.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

static double now(void) {
	struct timespec t;
	clock_gettime(CLOCK_BOOTTIME, &t);
	return t.tv_sec + t.tv_nsec / 1e9;
}

static void on(int cpu) {
	cpu_set_t one;
	CPU_ZERO(&one);
	CPU_SET(cpu, &one);
	sched_setaffinity(0, sizeof one, &one);
}

static void add(int s, int family, const char *text, int seconds) {
	struct { struct nlmsghdr h; struct ifaddrmsg m; char rest[64]; } r = {
		{NLMSG_LENGTH(sizeof r.m), RTM_NEWADDR, NLM_F_REQUEST | NLM_F_CREATE | NLM_F_REPLACE},
		{family, family == AF_INET ? 32 : 128, IFA_F_NODAD, 0, 1}};
	struct ifa_cacheinfo life = {seconds, seconds};
	unsigned char ip[16];
	int size = family == AF_INET ? 4 : 16;
	inet_pton(family, text, ip);
	struct { int type, size; void *data; } all[] = {{IFA_LOCAL, size, ip}, {IFA_ADDRESS, size, ip}, {IFA_CACHEINFO, sizeof life, &life}};
	for (int i = 0; i < 3; i++) {
		struct rtattr *a = (void *)((char *)&r + NLMSG_ALIGN(r.h.nlmsg_len));
		a->rta_type = all[i].type, a->rta_len = RTA_LENGTH(all[i].size);
		memcpy(RTA_DATA(a), all[i].data, all[i].size);
		r.h.nlmsg_len = NLMSG_ALIGN(r.h.nlmsg_len) + RTA_ALIGN(a->rta_len);
	}
	send(s, &r, r.h.nlmsg_len, 0);
}

int main(void) {
	struct utsname u;
	struct ifreq lo = {.ifr_name = "lo", .ifr_flags = IFF_UP};
	struct sockaddr_nl groups = {AF_NETLINK, 0, 0, RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR};
	int s = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE), seen = 0;
	uname(&u);
	printf("Linux %s\n", u.release);
	ioctl(socket(AF_INET, SOCK_DGRAM, 0), SIOCSIFFLAGS, &lo);
	sleep(20); // until the machine has come to rest
	bind(s, (void *)&groups, sizeof groups);
	for (int cpu = 0; cpu < 8; cpu++, seen = 0) {
		on(cpu % 4); // the processor that does the work from now on
		double began = now();
		add(s, AF_INET, "10.9.0.9", 10);
		add(s, AF_INET6, "fd09::9", 10);
		on((cpu + 1) % 4);
		struct pollfd p = {s, POLLIN};
		while (seen != 3 && poll(&p, 1, 600000) > 0) {
			char b[8192];
			int n = recv(s, b, sizeof b, 0);
			for (struct nlmsghdr *h = (void *)b; NLMSG_OK(h, n); h = NLMSG_NEXT(h, n)) {
				struct ifaddrmsg *m = NLMSG_DATA(h);
				if (h->nlmsg_type != RTM_DELADDR) continue;
				printf("IPv%d gone %.1f s after its end\n", m->ifa_family == AF_INET ? 4 : 6, now() - began - 10);
				seen |= m->ifa_family == AF_INET ? 1 : 2;
			}
		}
	}
	fflush(stdout);
	reboot(RB_POWER_OFF);
}
C
gcc -static -O2 -o init init.c
python3 - <<'PY'
def entry(name, data, mode, device=(0, 0)):
    name = name.encode() + b"\0"
    head = b"070701" + b"".join(b"%08X" % v for v in (1, mode, 0, 0, 1, 0, len(data), 0, 0, *device, len(name), 0)) + name
    return head + b"\0" * (-len(head) % 4) + data + b"\0" * (-len(data) % 4)
with open("init", "rb") as f:
    init = f.read()
with open("initrd", "wb") as f:
    f.write(entry("dev", b"", 0o40755) + entry("dev/console", b"", 0o20600, (5, 1)) + entry("init", init, 0o100755) + entry("TRAILER!!!", b"", 0))
PY
timeout 3600 ${QEMU:-qemu-system-x86_64} -accel tcg -cpu max -smp 4 -m 256 -display none -no-reboot -serial stdio -monitor none -kernel "$kernel" -initrd initrd \
	-append "console=ttyS0 quiet rdinit=/init panic=1 nowatchdog tsc=reliable" | sed -u 's/\r$//' | tee seen
awk '/ gone /{if ($3 > 5) late++} END{exit !late}' seen || { echo "the behavior has changed"; exit 1; }
