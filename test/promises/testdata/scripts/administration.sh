# Maintenance, users and the variables of the client, on a healthy member.
serve m1
place closed
kvorum put a 1

result 'member list'
result 'member remove 1234'
result 'alarm list'
result 'alarm disarm'
result 'endpoint health'
result 'endpoint status'
result 'endpoint hashkv'
result 'status'
result 'status --exit-code'
result 'defrag'
result 'doctor'
result 'downgrade validate 3.6'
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
	json "${prefix}_WRITE_OUT=json kvorum get a"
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
result 'role add app'
result 'role grant-permission app readwrite a b'
result 'role get app'
result 'role list'
result 'user add root:secret'
result 'user grant-role root root'
result 'user get root'
result 'user list'
result 'user delete missing'
result 'auth status'
exits 'echo first | kvorum user add alice --interactive=false'
exits 'echo second | kvorum user passwd alice --interactive=false'
exits 'kvorum user grant-role alice app'
exits 'kvorum auth enable'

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
exits 'kvorum auth can alice write a'
exits 'kvorum auth can alice write b'
exits 'kvorum role revoke-permission app a b'
exits 'kvorum user revoke-role alice app'
exits 'kvorum role delete app'
exits 'kvorum user delete alice'
exits 'kvorum auth disable'
