#!/usr/bin/env bash
# Follows docs/guides/cluster-setup.md with the packages in a folder, on four containers that each boot systemd in their own
# network namespace. It then reboots each member with a late private network, replaces one, renews the certificates, and
# loses all disks, while applications run on the fourth. It takes about ten minutes, and needs root and systemd-nspawn:
#
#	test/packages/tutorial.sh dist
#
# The machine itself is not changed: the containers are copies of it, on a network that leads nowhere.
set -Eeuo pipefail
[ -n "${KVORUM_UNSHARED:-}" ] || exec env KVORUM_UNSHARED=1 unshare --mount --net --propagation private "$0" "$@"

packages=$(realpath "$1") work=$(mktemp -d) disks=$(mktemp -d /var/tmp/kvorum-disks.XXXXXX)
declare -A container number=([m1]=1 [m2]=2 [m3]=3 [m4]=4 [app]=9)
groups=() # the directories of this script's control groups, since each systemd needs its own
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/{unified,systemd}; do
	[ ! -f $hierarchy/cgroup.procs ] || groups+=("$hierarchy/kvorum-tutorial-$$")
done

step() { echo "== $(date +%T) $*"; }
init() { pgrep --parent "${container[$1]}" --exact systemd; }
on() { nsenter --target "$(init "$1")" --mount --uts --ipc --net --pid env -i HOME=/root PATH=/usr/sbin:/usr/bin bash -euc "cd; ${*:2}"; }
within() { # SECONDS COMMAND...
	local end=$((SECONDS + $1))
	until "${@:2}" >"$work/last" 2>&1; do
		[ $SECONDS -lt $end ] || { cat "$work/last"; return 1; }
		sleep 1
	done
}
halt() {
	kill -RTMIN+4 "$(init "$1")"
	wait "${container[$1]}" || true
	unset "container[$1]"
}
finish() {
	for m in "${!container[@]}"; do kill -KILL "$(init "$m")"; done
	wait
	for group in "${groups[@]}"; do find "$group" -depth -type d -delete; done
	umount --lazy --recursive "$work"
	rm -rf "$work" "$disks"
}
trap 'set +e; trap - ERR; finish' EXIT
trap '[ $BASH_SUBSHELL != 0 ] || { echo "FAILED in line $LINENO: $BASH_COMMAND"; for m in "${!container[@]}"; do echo "-- $m"; on "$m" "journalctl -n 15 -u kvorum\*" | cut -c1-400; done; }' ERR

mount -t tmpfs none "$work"
mkdir -m 755 "$disks/backups"
for bridge in private public; do ip link add $bridge up type bridge; done

# connect MACHINE NETWORK PREFIX
connect() {
	ip link del "$1-$2" 2>/dev/null || true
	ip link add "$1-$2" up master "$2" type veth peer name "$2" address "02:00:00:00:0${#2}:0${number[$1]}" netns "$(init "$1")"
	on "$1" "ip address add $3.${number[$1]}/24 dev $2 && ip link set $2 up"
}

# boot MACHINE starts a container with only its public network, which has the default route.
boot() {
	local root=$work/$1/root
	if [ ! -d "$root" ]; then
		mkdir -p "$work/$1"/{upper,work,root} "$disks/$1"
		mount -t overlay -o "lowerdir=/,upperdir=$work/$1/upper,workdir=$work/$1/work" overlay "$root"
		rm -rf "$root"/etc/{machine-id,hostname} "$root"/etc/systemd/system/*.wants "$root"/var/lib/etcd
		systemd-machine-id-setup --root "$root" 2>/dev/null # a first boot would enable all installed services
		cp "$packages"/kvorum_*.deb "$root/root/kvorum.deb"
		# The unit of kvorum waits for this target, as it would for the public network.
		mkdir -p "$root/etc/systemd/system/network-online.target.wants"
		printf '%s\n' '[Unit]' Before=network-online.target '[Service]' Type=oneshot \
			"ExecStart=/bin/sh -c 'until ip route | grep -q default; do sleep 0.2; done'" >"$root/etc/systemd/system/online.service"
		ln -s ../online.service "$root/etc/systemd/system/network-online.target.wants"
	fi
	(
		for group in "${groups[@]}"; do mkdir -p "$group/$1/start" && echo $BASHPID >"$group/$1/start/cgroup.procs"; done
		exec systemd-nspawn --quiet --keep-unit --register=no --private-network --machine "$1" --directory "$root" \
			--bind "$disks/$1:/var/lib/kvorum" --bind "$disks/backups:/mnt/backups" --boot systemd.unit=multi-user.target
	) </dev/null >"$work/$1/console" 2>&1 &
	container[$1]=$!
	within 60 on "$1" systemctl is-active basic.target
	connect "$1" public 203.0.113
	on "$1" ip route add default dev public
}

install() {
	boot "$1"
	connect "$1" private 10.0.0
	on "$1" "dpkg --no-triggers -i kvorum.deb >/dev/null" # the index of man pages takes long
}

# healthy MEMBER waits until doctor has nothing to do. It may hint that all members share a kernel.
healthy() { within 120 on "$1" "kvorum doctor && kvorum doctor | grep 'survives the loss of one member'"; }

# undisturbed checks that the applications have neither restarted nor noticed anything.
undisturbed() {
	on app "test ! -s failed || { cat failed; false; }"
	[ "$(on app "systemctl show -P MainPID kvorum-proxy kvorum-sync@shop holder instance writer")" = "$applications" ]
	local value=$SECONDS
	on app "$client kvorum put /shop/config/step $value >/dev/null"
	within 20 on app grep -x $value /etc/shop/step
	echo "   $(on app "wc -l <written") writes, none failed"
}

step "1 to 3: install, bootstrap and join"
for m in m1 m2 m3 app; do install $m; done
on m1 "chown etcd /mnt/backups; echo KVORUM_BACKUP_TO=/mnt/backups >>/etc/etcd/etcd.conf"
on m1 "printf '%s\n' ETCD_NAME=m1 KVORUM_HOST=10.0.0.1 >>/etc/etcd/etcd.conf; systemctl enable --now kvorum"
join=$(on m1 kvorum join-token)
for m in m2 m3; do on $m "$join; kvorum config check /etc/etcd/etcd.conf; grep ^KVORUM_BACKUP_TO /etc/etcd/etcd.conf"; done
healthy m1

step "4 to 7: users, applications, the CA, and an undo"
on m1 'KVORUM_USER=root:$(cat /var/lib/kvorum/default/initial-root-password) kvorum user list'
on m1 "kvorum role add shop; kvorum user add shop:shop; kvorum user grant-role shop shop"
for prefix in /shop/ /kvorum/; do on m1 "kvorum role grant-permission shop readwrite --prefix $prefix"; done
on m1 "cat /var/lib/kvorum/default/tls/ca.crt" | on app "cat >/etc/kvorum/ca.crt"
on m1 "cat /var/lib/kvorum/default/tls/authority.pem" >"$work/authority.pem"
# The fourth address is that of the later replacement.
on app "printf '%s\n' KVORUM_ENDPOINTS=https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379,https://10.0.0.4:2379 \
	KVORUM_CACERT=/etc/kvorum/ca.crt | tee -a /etc/kvorum/proxy.conf >client.conf; printf '%s\n' KVORUM_USER=shop KVORUM_PASSWORD=shop >>client.conf"
client="set -a; . ./client.conf;"
on app "$client kvorum put /shop/colour blue; kvorum put /shop/config/step 0; ! kvorum put /other x"
on m1 "kvorum backup list /mnt/backups; kvorum del --prefix /shop/colour; kvorum restore-prefix /shop/colour --at 2 --yes"
on app "{ cat client.conf; echo FOLDER=/shop/config/; echo OPTIONS=/etc/shop; } >/etc/kvorum/sync/shop.conf
	systemctl enable --now kvorum-proxy kvorum-sync@shop"
on app "cat >writer" <<'END'
while sleep 1; do
	KVORUM_ENDPOINTS=127.0.0.1:23790 KVORUM_CACERT= kvorum put /shop/counter $((++n)) >/dev/null 2>error && echo $n >>written || cat error >>failed
	kvorum services shop 2>&1 | grep -q passing || echo "$(date +%T) the instance is not passing" >>failed
done
END
run="systemd-run --quiet -p EnvironmentFile=/root/client.conf -p WorkingDirectory=/root --unit"
on app "$run holder kvorum lock /shop/lock sleep infinity; $run instance kvorum register shop 10.0.0.9:80 --no-check"
within 30 on app "$client kvorum services shop | grep passing"
on app "$run writer bash writer"
within 30 on app test -s written
applications=$(on app "systemctl show -P MainPID kvorum-proxy kvorum-sync@shop holder instance writer")
undisturbed

for m in m2 m3 m1; do
	step "reboot $m, whose private network comes up 8 s late"
	halt $m
	boot $m
	sleep 8
	on $m "! ss -ltnH | grep 203.0.113"
	connect $m private 10.0.0
	healthy $m
	on $m "! ss -ltnH | grep 203.0.113 && ! kvorum member list | grep 203.0.113"
	undisturbed
done

step "doctor reports a mistake in the configuration before the restart"
on m2 "echo ETCD_QUOTA_BACKEND_BYTES=8GB! >>/etc/etcd/etcd.conf"
within 30 on m1 "kvorum doctor | grep -A4 'm2 would not start'"
cat "$work/last"
on m2 "sed -i /8GB/d /etc/etcd/etcd.conf"
healthy m1

step "8: replace the disk of m3"
on m3 "systemctl stop kvorum; rm -r /var/lib/kvorum/default"
on m3 "$(on m1 kvorum join-token --rejoin); systemctl start kvorum"
healthy m1
undisturbed

step "replace the machine m3 by m4, and let that lead"
halt m3
within 30 on m1 kvorum member remove m3 --yes
install m4
on m4 "$(on m1 kvorum join-token)"
healthy m4
on m1 "kvorum move-leader m4 --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.4:2379"
revision=$(on m4 "kvorum put /saved 1 -w json" | jq .header.revision)
within 60 on m4 "[ \$(kvorum backup list -w json | jq .latest.revision) -ge $revision ]"
undisturbed

step "renew all certificates, with a new CA, and restart each member"
rotate=$(on m1 kvorum cert rotate | grep -o 'KVORUM_JOIN_TOKEN=.*')
for m in m2 m4; do on $m "$rotate"; done
on m1 "cat /var/lib/kvorum/default/tls/ca.crt" | on app "cat >ca.new && mv ca.new /etc/kvorum/ca.crt"
within 30 on m1 kvorum cert rotate --finish
on m1 "cat /var/lib/kvorum/default/tls/authority.pem" >"$work/authority.pem"
for m in m1 m2 m4; do
	on $m systemctl restart kvorum
	healthy $m
done
undisturbed

step "9: lose all disks"
sleep 6 # the interval at which changes are saved
for m in m1 m2 m4; do on $m "systemctl stop kvorum; rm -r /var/lib/kvorum/default"; done
on m1 "cat >authority.pem" <"$work/authority.pem"
on m1 "kvorum restore /mnt/backups --authority-file authority.pem; systemctl start kvorum"
rejoin=$(on m1 kvorum join-token --rejoin)
for m in m2 m4; do on $m "$rejoin; systemctl start kvorum"; done
healthy m1
[ "$(on app "$client kvorum get /shop/colour --print-value-only")" = blue ]
written=$(on app "tail -1 written")
within 60 on app "[ \$(tail -1 written) -gt $written ] && $client kvorum services shop | grep passing"
on app "$client kvorum put /shop/config/step restored"
within 60 on app grep -x restored /etc/shop/step
for unit in kvorum-proxy kvorum-sync@shop instance; do grep -qx "$(on app systemctl show -P MainPID $unit)" <<<"$applications"; done
step "the proxy, sync and register have reconnected without a restart"
