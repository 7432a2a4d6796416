# Opens what make-records.sh has stored. Versions 0.1.0 and 0.2.0 had only users, roles and tokens.
. "$TESTDATA/samples/common.sh"
unpack

# secured NAME starts a server that requires a login.
secured() {
	start "$1" --data-dir "$samples/$1" --listen-peer-urls "unix://$1:1" --auth-token-ttl $century
	export ETCDCTL_ENDPOINTS=${client[$1]} ETCDCTL_USER=root:secret
	await 'kvorum get /'
}

records() {
	exact 'kvorum get /config/db/port --user alice:secret'
	exits 'kvorum get /other --user alice:secret'
	exact 'kvorum user list'
	[[ $VERSION != 0.[12].0 ]] || return 0
	exits 'kvorum get /config/db/port --user bob:secret'
	exact 'kvorum put /config/second 1 && kvorum put /config/third 1'
	kvorum del /config/second
	exact 'kvorum cert revoked | grep -c 5B1F09C2D47E'
	exact 'kvorum locks report | grep -c -w me'
	exact 'kvorum lock report --wait 0 true'
	exact 'kvorum queues show mail -w json | grep -oE "\"(waiting|claimed|delayed|dead)\": ?[0-9]+"'
	exact 'kvorum work mail --drain -- cat'
	exact 'kvorum services web | grep -oE "^n[12]|passing|drained"'
	exact 'kvorum machines | grep -c -w one'
	for document in nested.yaml folder.env; do
		exits "kvorum apply \$samples/$document /config/ --prune --dry-run --exit-code"
	done
}

accepts_token() {
	curl -fs -H "Authorization: $(cat "$samples/token")" "$ETCDCTL_ENDPOINTS/v3/kv/range" -d '{"key":"L2NvbmZpZy9h"}' >/dev/null
}

section "a data directory"
secured records
# In the last two seconds of each hour, a leader drops old token keys, such as that of the recorded token. A second copy of the
# data that starts after those seconds keeps the key for an hour, so one of two attempts succeeds at any time of day.
if ! accepts_token; then
	finish records
	rm -r "$samples/records"
	unpack ./records
	sleep 3
	secured records
	accepts_token
fi
records
finish records

section "a snapshot"
kvorum snapshot restore "$samples/snapshot.db" --data-dir "$samples/restored" --name restored \
	--initial-cluster restored=unix://restored:1 --initial-advertise-peer-urls unix://restored:1
secured restored
records
finish restored
[[ $VERSION != 0.[12].0 ]] || return 0

section "a member that has stopped, and one that is to rejoin"
unset ETCDCTL_USER
place m1 m2 m3
exits 'timeout 120 kvorum server --name m2 --data-dir $samples/stopped --listen-peer-urls unix://m2:1 --listen-client-urls http://${client[m2]} --advertise-client-urls http://${client[m2]}'
start m3 --data-dir "$samples/m3" --listen-peer-urls unix://m3:1
sample_member m1
sample_member m2
await "kvorum get /a --endpoints ${client[m2]}"
exact 'kvorum get /a --endpoints ${client[m2]}; ls $samples/m2 | grep -c ^replaced-'
