#!/bin/sh
# After the package is removed. dpkg calls it with "remove", and with "purge" if the configuration is deleted, too; rpm
# with 0. The data are never deleted, and neither is the user that owns them.
set -e

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
case "$1" in purge | 0) ;; *) exit 0 ;; esac
for dir in /etc/etcd /etc/kvorum /var/lib/etcd /var/lib/kvorum; do
	[ ! -d "$dir" ] || rmdir "$dir" 2>/dev/null || echo "$dir is not empty and remains."
done
