#!/bin/bash
# Boots a clean Debian in QEMU, without a network, where booted.sh installs the package $1 and has systemd run it.
# The directory $2 keeps the system and its kernel for the next run. Needs root and x86-64.
# `tests/run --long vm` downloads the tools and the package lists.
set -euo pipefail
package=$1 kept=$2 here=$(dirname "$0")
apt=$here/../../../target/tools/apt/config

mkdir -p "$kept"
if [ ! -d "$kept/system" ]; then
    # shellcheck disable=SC1091  # of the system
    mmdebstrap --variant=apt --include=systemd,systemd-sysv,adduser,logrotate "$(. /etc/os-release; echo "$VERSION_CODENAME")" "$kept/new"
    mv "$kept/new" "$kept/system"
fi
if [ ! -d "$kept/boot" ]; then
    # It has NVMe and ext4 built in, and needs no initrd.
    (cd "$kept" && apt-get -c "$apt" download "$(apt-cache -c "$apt" depends linux-image-cloud-amd64 | sed -n 's/.*Depends: //p')")
    dpkg-deb --fsys-tarfile "$kept"/linux-image-*.deb | tar -x -C "$kept" ./boot
fi

echo '127.0.0.1 localhost' > "$kept/system/etc/hosts"
cp "$package" "$kept/system/zkfast.deb"
install "$here/booted.sh" "$kept/system/booted.sh"
rm -f "$kept/disk"
mke2fs -q -t ext4 -d "$kept/system" "$kept/disk" 2G
timeout 900 qemu-system-x86_64 -cpu max -m 1G -smp 2 -nic none -display none -serial "file:$kept/console" -no-reboot \
    -kernel "$kept"/boot/vmlinuz-* -drive "file=$kept/disk,format=raw,if=none,id=disk" -device nvme,drive=disk,serial=1 \
    -append 'root=/dev/nvme0n1 rw console=ttyS0 quiet panic=-1 systemd.run=/booted.sh systemd.run_success_action=reboot systemd.run_failure_action=reboot'
cat "$kept/console"
grep -q '^all passed' "$kept/console"
