# Process 1 of a guest. The kernel's command line sets $node, the guest's number, and $systemd.
export PATH=/usr/sbin:/usr/bin
mountpoint -q /proc || mount -t proc proc /proc
mountpoint -q /sys || mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/sshd

echo "node$node" | tee /etc/hostname >/proc/sys/kernel/hostname
printf '127.0.0.1 localhost\n10.0.2.15 node%s\n' "$node" >/etc/hosts
ip -batch - <<END
link set lo up
link set eth0 up
address add 10.0.2.15/24 dev eth0
route add default via 10.0.2.2
link set eth1 up
address add 192.0.2.$node/24 dev eth1
END

/usr/sbin/sshd -o UsePAM=no -o MaxSessions=100 -h /etc/ssh/ssh_host_ed25519_key
echo "sshd is running"
if [ "$systemd" = true ]; then
	exec /lib/systemd/systemd
fi
while :; do sleep 1000; done
