#!/usr/bin/env bash
# Boots a copy of this machine's system in a container, and runs operator.sh there with the packages in a folder:
#
#	test/packages/run.sh dist
#
# The copy is in memory: the machine itself is not changed.
set -euo pipefail

fail() { echo "$1" >&2; exit 1; }
[ "$(id -u)" = 0 ] || fail "the test of the packages boots a container: run it as root"
command -v apt-get >/dev/null || fail "the test of the packages installs a .deb: run it on Debian or Ubuntu"
command -v systemd-nspawn >/dev/null || { apt-get update -q && apt-get install -qy systemd-container; } >/dev/null

# Mounts in a namespace of its own end with the script.
[ -n "${KVORUM_UNSHARED:-}" ] || exec env KVORUM_UNSHARED=1 unshare --mount --propagation private "$0" "$@"

packages=$(realpath "$1") scripts=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'umount -l "$work/root" "$work" 2>/dev/null; rmdir "$work"' EXIT
mount -t tmpfs -o size=2g none "$work"
mkdir "$work"/{upper,work,root}
mount -t overlay -o "lowerdir=/,upperdir=$work/upper,workdir=$work/work" overlay "$work/root"

rm -f "$work/root/etc/machine-id"
rm -f "$work/root/var/lib/man-db/auto-update" # or each installation would index the manual pages of the whole system
mkdir "$work/root/packages"
cp -r "$packages/." "$scripts/operator.sh" "$work/root/packages"
ln -sf /dev/null "$work/root/etc/systemd/system/systemd-networkd-wait-online.service" # there is no network to wait for
cat >"$work/root/etc/systemd/system/operator.service" <<UNIT
[Unit]
SuccessAction=exit
FailureAction=exit
[Service]
Type=oneshot
Environment=HOME=/root DEBIAN_FRONTEND=noninteractive
ExecStart=/bin/bash /packages/operator.sh
StandardOutput=file:/packages/log
StandardError=inherit
TimeoutStartSec=900
UNIT
systemd-nspawn --quiet --keep-unit --register=no --private-network --directory "$work/root" \
	--boot systemd.unit=operator.service </dev/null >"$work/console" 2>&1 || failed=$?
cat "$work/root/packages/log" || cat "$work/console"
exit "${failed:-0}"
