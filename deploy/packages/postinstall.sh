#!/bin/sh
# After an installation or an upgrade. Neither starts or restarts the server: a new one has to be configured first, and
# a cluster loses its quorum if an upgrade restarts several members at the same time.
set -e

getent group etcd >/dev/null ||
	groupadd --system etcd
getent passwd etcd >/dev/null ||
	useradd --system --gid etcd --home-dir /var/lib/kvorum --no-create-home --shell /usr/sbin/nologin etcd
for dir in /var/lib/kvorum /var/lib/etcd; do # the second is in configurations of etcd
	[ -d "$dir" ] || install -d -m 0700 -o etcd -g "$(id -g etcd)" "$dir"
done

# A new installation limits its history. This setting is not in the packaged file, because an upgrade replaces an
# unmodified file, and would then delete the history of an existing cluster. Data or settings, even those of etcd, also
# show that the installation is not new.
conf=/etc/etcd/etcd.conf
case "$1:${2:-}" in
configure: | 1:) # dpkg and rpm, unless they upgrade
	if [ -f $conf ] && ! grep -q '^[[:space:]]*[A-Z]' $conf && [ -z "$(find /var/lib/kvorum/ /var/lib/etcd/ -mindepth 1 -maxdepth 1)" ]; then
		cat >>$conf <<-CONF

			# Keep three days of history for undo, or less if it would fill the quota. Use the same value on all members.
			ETCD_AUTO_COMPACTION_RETENTION="72h"
		CONF
		echo "This server keeps three days of history. If it joins a cluster that keeps more, edit $conf."
	fi
	;;
esac

# The server gets the content of this file from systemd anyway. If it may read the file, it reports mistakes before a restart.
[ -z "$(find $conf -maxdepth 0 -type f -group root 2>/dev/null)" ] || chgrp etcd $conf

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
if systemctl --quiet is-active kvorum-proxy; then
	echo "The proxy still runs the previous version. Restart it: systemctl restart kvorum-proxy"
fi
if systemctl --quiet is-active kvorum; then
	echo "kvorum still runs the previous version. Restart the members one at a time: systemctl restart kvorum"
elif systemctl --quiet is-active kvorum-witness; then
	echo "The witness still runs the previous version. Restart it: systemctl restart kvorum-witness"
elif ! systemctl --quiet is-enabled kvorum 2>/dev/null; then
	echo "Configure kvorum in /etc/etcd/etcd.conf, then start it: systemctl enable --now kvorum"
fi
