#!/bin/sh
# Before the package is removed or upgraded. dpkg calls it with "remove" and "upgrade", rpm with 0 and 1.
set -e

case "$1" in remove | 0) ;; *) exit 0 ;; esac
if [ -d /run/systemd/system ]; then
	systemctl disable --now kvorum kvorum-witness kvorum-proxy kvorum-agents.target
fi
