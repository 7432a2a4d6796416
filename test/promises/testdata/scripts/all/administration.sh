# Maintenance, users and the variables of the client, on a healthy member.
serve m1
place closed
kvorum put a 1

formats 'member list'
formats 'member remove 1234'
formats 'alarm list'
formats 'alarm disarm'
formats 'endpoint health'
formats 'endpoint status'
formats 'endpoint hashkv'
formats 'status'
formats 'status --exit-code'
formats 'defrag'
formats 'doctor'
formats 'downgrade validate 3.6'
exits 'kvorum downgrade enable 3.0'
exits 'kvorum downgrade cancel'
exits 'kvorum follow promote'
exits 'kvorum support-bundle --profile 0 -o bundle.tar.gz'
exits 'kvorum support-bundle --profile 0'
exits 'kvorum check perf --load unknown' # a valid load runs for a minute
exits 'kvorum check datascale --load unknown'
for workload in put get range txn mixed watch lease; do
	exits "kvorum bench $workload --total 5 --clients 1 --conns 1 \$([ $workload = lease ] || echo --keys 5)"
done

section variables
for prefix in ETCDCTL KVORUM; do
	exact "${prefix}_HEX=true kvorum get a"
	shape "${prefix}_WRITE_OUT=json kvorum get a"
	exact "${prefix}_ENDPOINTS=\${client[closed]} kvorum get a --command-timeout 100ms --dial-timeout 100ms"
	for name in COMMAND_TIMEOUT DIAL_TIMEOUT KEEPALIVE_TIME KEEPALIVE_TIMEOUT INSECURE_TRANSPORT \
		INSECURE_SKIP_TLS_VERIFY INSECURE_DISCOVERY DEBUG; do
		exact "${prefix}_$name=wrong kvorum get a"
	done
	exact "${prefix}_MAX_RECV_BYTES=1 kvorum get a"
	exact "env -u ETCDCTL_ENDPOINTS ${prefix}_DISCOVERY_SRV='no.domain!' kvorum get a" # rejected without a query
	exact "${prefix}_CACERT=missing kvorum get a"
	exact "${prefix}_CERT=missing ${prefix}_KEY=missing kvorum get a"
	exact "${prefix}_WATCH_KEY=a kvorum watch --write-out=wrong"
	exact "${prefix}_BACKUP_TO=\$PRIVATE/missing kvorum backup list"
done

section users
formats 'role add app'
formats 'role grant-permission app readwrite a b'
formats 'role get app'
formats 'role list'
formats 'user add root:secret'
formats 'user grant-role root root'
formats 'user get root'
formats 'user list'
formats 'user delete missing'
formats 'auth status'
shape 'echo first | kvorum user add alice --interactive=false'
shape 'echo second | kvorum user passwd alice --interactive=false'
shape 'kvorum user grant-role alice app'
shape 'kvorum auth enable'

section "with authentication"
exact 'kvorum get a'
exact 'echo second | kvorum get a --user alice'
exact 'kvorum get b --user alice:second'
exact 'etcdctl get b --user alice:second'
for prefix in ETCDCTL KVORUM; do
	exact "${prefix}_USER=root:secret kvorum get a"
	exact "${prefix}_USER=root:wrong kvorum get a"
	exact "${prefix}_USER=root ${prefix}_PASSWORD=secret kvorum get a"
	exact "${prefix}_USER=root:secret ${prefix}_AUTH_JWT_TOKEN=wrong kvorum get a"
done
export ETCDCTL_USER=root:secret
shape 'kvorum auth can alice write a'
shape 'kvorum auth can alice write b'
shape 'kvorum role revoke-permission app a b'
shape 'kvorum user revoke-role alice app'
shape 'kvorum role delete app'
shape 'kvorum user delete alice'
shape 'kvorum auth disable'
