# A member rejoins, a read replica serves, and the cluster's CA is replaced.
cluster m1 m2 m3
await 'kvorum quota set /a --keys 1' # requires the newest format
kvorum put a 1
finish m3
rm -r "$PRIVATE/m3"
exits 'kvorum rejoin --data-dir $PRIVATE/m3 --join ${peer[m1]}'
start m3 --initial-cluster "${initial%,}"
ready m3
await "kvorum member list | grep -c ', false$' | grep -x 3"
exact 'kvorum get a --endpoints ${client[m3]}'
finish m3

start replica --replica --join "${client[m1]}"
ready replica
exact 'kvorum get a --endpoints ${client[replica]}'
finish replica

section CA
place secure
KVORUM_OPEN_ACCESS=true launch secure kvorum server --name secure --data-dir "$PRIVATE/secure" --host "$NETWORK.1" \
	--listen-client-urls "http://${client[secure]}" --advertise-client-urls "http://${client[secure]}"
ready secure
exits 'kvorum cert rotate --data-dir $PRIVATE/secure'
exits 'kvorum cert rotate --data-dir $PRIVATE/missing'
