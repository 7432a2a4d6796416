# What an operator does with the packages, on a system that is thrown away afterwards. run.sh starts it.
set -euo pipefail
cd /packages
trap 'echo "FAILED in line $LINENO: $BASH_COMMAND"; tail -n 20 /tmp/apt /tmp/image; journalctl --no-pager --unit kvorum | tail -20' ERR
step() { echo "== $*"; }
apt() { apt-get -qy "$@" >/tmp/apt 2>&1; }
never() { if "$@"; then return 1; fi; }
files() { find /etc /usr /var/lib -xdev | sort; }
arch=$(dpkg --print-architecture)
deb=$(echo ./kvorum_*"_$arch.deb")

step "install: the server does not start by itself"
userdel etcd 2>/dev/null || true
rm -rf /var/lib/kvorum /var/lib/etcd # this machine may have run a server
groupadd --force --system etcd # an etcd that was removed may have left it
files >/tmp/before
apt install "$deb"
grep 'systemctl enable --now kvorum' /tmp/apt
never systemctl --quiet is-active kvorum
systemd-analyze verify kvorum.service kvorum-witness.service kvorum-proxy.service
man --where etcd etcdctl kvorum-server >/dev/null

step "only a new installation compacts its history"
grep 'RETENTION="72h"' /etc/etcd/etcd.conf
kvorum config check /etc/etcd/etcd.conf
cp /etc/etcd/etcd.conf /tmp/new.conf
sed -i /COMPACTION/d /etc/etcd/etcd.conf # as an earlier version left it
apt install --reinstall "$deb"
never grep COMPACTION /etc/etcd/etcd.conf
cp /tmp/new.conf /etc/etcd/etcd.conf

step "start with the defaults: the data of another etcd keep their owner"
chown daemon /var/lib/etcd
systemctl enable --now kvorum
[ "$(stat -c %U /var/lib/etcd)" = daemon ]
chown etcd: /var/lib/etcd
etcdctl put greeting hello
[ "$(ps -o user= -p "$(systemctl show -P MainPID kvorum)")" = etcd ]
kvorum join-token | grep 'systemctl restart kvorum'

step "config check examines the data directory of the unit"
[ "$(setpriv --reuid etcd --regid etcd --clear-groups kvorum config check /etc/etcd/etcd.conf)" = 'The configuration is valid.' ]
[[ "$(kvorum config check /etc/etcd/etcd.conf --wal-dir /var/lib/kvorum/wal)" = *'the log of this member is in /var/lib/kvorum/default/'* ]]

step "restore a backup as root: the server can read the data"
mkdir /tmp/backups
kvorum backup now /tmp/backups
systemctl stop kvorum
kvorum restore /tmp/backups | grep 'systemctl start kvorum'
systemctl start kvorum
[ "$(etcdctl get greeting --print-value-only)" = hello ]

step "use the configuration of an etcd"
cat >/etc/etcd/etcd.conf <<CONF
ETCD_NAME="m1"
ETCD_DATA_DIR="/var/lib/etcd/m1.etcd"
ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:2479"
ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.1:2479"
ETCD_LISTEN_PEER_URLS="http://127.0.0.1:2480"
ETCD_INITIAL_ADVERTISE_PEER_URLS="http://127.0.0.1:2480"
ETCD_INITIAL_CLUSTER="m1=http://127.0.0.1:2480"
ETCD_INITIAL_CLUSTER_STATE="new"
CONF
systemctl restart etcd # the other name of the unit
export ETCDCTL_ENDPOINTS=127.0.0.1:2479
etcdctl put greeting hello
etcdctl member list | grep m1

step "reload"
systemctl reload kvorum
timeout 60 grep -q --max-count 1 'reloaded the configuration' <(journalctl --follow --unit kvorum)

step "a proxy"
echo KVORUM_ENDPOINTS=127.0.0.1:2479 >>/etc/kvorum/proxy.conf
systemctl enable --now kvorum-proxy
[ "$(kvorum get greeting --print-value-only --endpoints 127.0.0.1:23790)" = hello ]
[ "$(ps -o uid= -p "$(systemctl show -P MainPID kvorum-proxy)")" -ne 0 ]

step "sync and register together: a rollback does not wait for DNS caches, but a stop does"
cat >/run/systemd/system/shop.service <<UNIT
[Service]
ExecStart=/usr/bin/systemd-socket-activate --listen 127.0.0.1:8000 --accept /bin/true
UNIT
cat >/etc/kvorum/sync/shop.conf <<CONF
KVORUM_ENDPOINTS=127.0.0.1:2479
FOLDER=/config/
OPTIONS='/run/shop --report --exec "systemctl reload-or-restart shop"'
CONF
printf '%s\n' KVORUM_ENDPOINTS=127.0.0.1:2479 'OPTIONS=shop 127.0.0.1:8000' >/etc/kvorum/register/shop.conf
listed() { until kvorum services shop 2>&1 | grep -q passing; do sleep 0.2; done; }
current() { until kvorum machines | grep -q ' current '; do sleep 0.2; done; }
# The seconds from the moment at which register began to stop until the service did.
drained() {
	echo $((($(systemctl show -P ActiveExitTimestampMonotonic shop) - $(systemctl show -P ActiveExitTimestampMonotonic kvorum-register@shop)) / 1000000))
}
echo 'pool: 1' | kvorum apply - /config/ --message first --yes
systemctl enable --runtime kvorum-register@shop
systemctl start shop kvorum-sync@shop
current
echo 'pool: 2' | kvorum apply - /config/ --message second --yes --wait
listed
shop=$(systemctl show -P MainPID shop)
kvorum release rollback /config/ --wait
listed
[ "$(systemctl show -P MainPID shop)" != "$shop" ]
echo "unlisted for $(drained) s before the restart"
[ "$(drained)" -lt 5 ]
systemctl restart shop
[ "$(drained)" -ge 7 ]

step "the agents stop before a local member"
listed
# A shutdown stops them in one transaction, as this target does.
units="kvorum.service kvorum-agents.target kvorum-sync@shop.service shop.service"
printf '%s\n' '[Unit]' "Conflicts=$units" "After=$units" >/run/systemd/system/stopped.target
systemctl start stopped.target
systemctl start kvorum
never grep ' current \| silent ' <(kvorum machines)
never grep 'passing\|silent' <(kvorum services shop 2>&1)

step "the agents start while a local member waits for a quorum"
systemctl stop kvorum
cp /etc/etcd/etcd.conf /tmp/single.conf
cat >>/etc/etcd/etcd.conf <<CONF
ETCD_DATA_DIR="/var/lib/kvorum/waiting"
ETCD_INITIAL_CLUSTER="m1=http://127.0.0.1:2480,m2=http://127.0.0.1:2680"
CONF
systemctl start --no-block kvorum
timeout 30 systemctl start shop kvorum-sync@shop kvorum-register@shop
[ "$(systemctl is-active kvorum)" = activating ]
systemctl stop kvorum
cp /tmp/single.conf /etc/etcd/etcd.conf
systemctl start kvorum
listed
current
systemctl stop shop kvorum-sync@shop
systemctl disable --runtime kvorum-register@shop
rm /etc/kvorum/{sync,register}/shop.conf

step "upgrade: the member goes on, and the configuration is kept"
member=$(systemctl show -P MainPID kvorum)
apt install --reinstall "$deb"
grep 'Restart the members one at a time' /tmp/apt
grep 'systemctl restart kvorum-proxy' /tmp/apt
[ "$(systemctl show -P MainPID kvorum)" = "$member" ]
systemctl restart kvorum
[ "$(etcdctl get greeting --print-value-only)" = hello ]

step "a witness: the other unit, with the same file"
cp /etc/etcd/etcd.conf /tmp/member.conf
cat >/etc/etcd/etcd.conf <<CONF
KVORUM_JOIN="127.0.0.1:2480"
ETCD_LISTEN_PEER_URLS="http://127.0.0.1:2580"
CONF
systemctl start kvorum-witness # returns when it votes
etcdctl member list | grep witness
[ "$(ps -o user= -p "$(systemctl show -P MainPID kvorum-witness)")" = etcd ]
# systemd may lose track of a running unit if "disable" and "enable" remove and add its alias, so only the link is renamed.
enabled=/etc/systemd/system/multi-user.target.wants
mv $enabled/{kvorum,kvorum-witness}.service
never grep 'belongs to a witness' <(kvorum config check /etc/etcd/etcd.conf)
mv $enabled/{kvorum-witness,kvorum}.service
until kvorum member remove witness; do sleep 1; done # it must have been connected for five seconds
until never systemctl --quiet is-active kvorum-witness; do sleep 1; done
cp /tmp/member.conf /etc/etcd/etcd.conf

step "remove: the configuration remains"
apt remove kvorum
never pgrep --list-full kvorum
grep m1.etcd /etc/etcd/etcd.conf

step "purge: only the data remain"
apt purge kvorum
[ -d /var/lib/etcd/m1.etcd ]
never grep -v '^/var/lib/\(kvorum\|etcd\|dpkg\|systemd\|private\)\|^/var/lib/apt/extended_states' <(files | comm -13 /tmp/before -)

step "image: runs with nothing but its own files"
mkdir image root
tar -xf kvorum-*"-linux-$arch.image.tar" -C image
tar -xzf "image/$(grep -o '"Layers":\["[^"]*' image/manifest.json | cut -d'"' -f4 | sort -u)" -C root
unset ETCDCTL_ENDPOINTS
chroot --userspec=65532:65532 root /usr/local/bin/etcd --data-dir /var/lib/etcd/m1 2>/tmp/image &
until chroot --userspec=65532:65532 root /usr/local/bin/etcdctl endpoint health 2>/tmp/health; do
	kill -0 $! || { cat /tmp/image; false; }
done
kill %%
wait %%
