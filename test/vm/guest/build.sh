#!/usr/bin/env bash
# Builds the guest in the current directory: root.img, vmlinuz, initrd.img and the SSH key. Needs root on Debian or Ubuntu.
set -euo pipefail

suite=bookworm
packages=(
	linux-image-cloud-amd64 tiny-initramfs-core systemd-sysv dbus udev kmod procps iproute2 openssh-server curl xfsprogs
	containerd containernetworking-plugins conntrack iptables
)

# Use the mirror and the proxy of the host if it runs the same release, and debootstrap's default otherwise.
mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $suite" 'Origin: Debian' | sed -n 1p)
eval "$(apt-config shell http_proxy Acquire::http::Proxy)"
export http_proxy
unshare --mount debootstrap --variant=minbase --include="$(IFS=,; echo "${packages[*]}")" \
	$suite root ${mirror:+"$mirror"}

kernel=$(ls root/lib/modules)
cp root/boot/vmlinuz-"$kernel" vmlinuz
chroot root mktirfs -o /initrd.small -m no -M no --include-modules=virtio_pci,virtio_blk,virtio_net "$kernel"
mv root/initrd.small initrd.img

ssh-keygen -q -t ed25519 -N '' -f key
mkdir -p root/root/.ssh root/payload
cp key.pub root/root/.ssh/authorized_keys
chroot root systemctl mask ssh.service apt-daily.timer apt-daily-upgrade.timer getty.target serial-getty@ttyS0.service
: >root/etc/resolv.conf

# The second disk holds the files of a test, and the script that continues the boot.
printf '#!/bin/sh\nmount -o ro /dev/vdb /payload && exec sh /payload/init.sh\n' >root/sbin/guest-init
chmod +x root/sbin/guest-init

mkfs.ext4 -q -d root root.img 12G
rm -rf --one-file-system root
