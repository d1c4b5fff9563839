#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# PID 1 of a machine from vms.py: vm_boot.sh NAME ADDRESS DISK [SOURCE TARGET]...
# It mounts a copy-on-write root with each SOURCE read-only at its TARGET, and becomes systemd.
set -euo pipefail
[ $$ = 1 ] || { echo "this script needs its own PID namespace" >&2; exit 1; }
name=$1 address=$2 disk=$3 root=$3/root
shift 3

echo "waiting for eth0"
read -r
hostname "$name"
ip -batch - <<END
link set lo up
link set eth0 up
address add $address/32 dev eth0
route add default dev eth0
END

mkdir -p "$root" "$disk/work"
mount -t overlay overlay -o "lowerdir=/,upperdir=$disk/files,workdir=$disk/work" "$root"
mount -t proc proc "$root/proc"
mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
mount -t tmpfs tmpfs "$root/tmp"
for directory in run dev; do mount -t tmpfs -o mode=755 tmpfs "$root/$directory"; done
cp -a /dev/{null,zero,full,random,urandom,tty} "$root/dev"
mkdir "$root/dev/pts"
mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
while [ $# -gt 0 ]; do
    mkdir -p "$root$2"
    mount --bind -o ro "$1" "$root$2"
    shift 2
done

if [ ! -e "$disk/booted" ]; then
    # None of the host's services, mounts or kernel settings may start.
    rm -rf "${root:?}"/etc/systemd/system/* "$root"/lib/systemd/system/*.wants "$root"/lib/systemd/system-generators
    mkdir -p "$root/etc/systemd/system/sysinit.target.wants" "$root/var/log/journal"
    ln -s /lib/systemd/system/systemd-journal{d,-flush}.service "$root/etc/systemd/system/sysinit.target.wants"
    for unit in systemd-{tmpfiles-setup,remount-fs}.service systemd-journald-audit.socket; do
        ln -s /dev/null "$root/etc/systemd/system/$unit"
    done
    ldconfig -X -r "$root"
    touch "$disk/booted"
fi

cd "$root"
pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
echo "starting systemd"
exec env -i container=gtm-test setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control \
    /lib/systemd/systemd --unit=multi-user.target
