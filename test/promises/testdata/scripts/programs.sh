# Commands that run until they are stopped.
serve m1
serve other --initial-cluster-token other
place proxy gateway
kvorum put /mirrored/a 1

exact 'kvorum lock job echo locked'
exact 'kvorum lock job -- sh -c "exit 7"'
exact 'etcdctl lock job -- sh -c "exit 7"'
exact 'echo input | kvorum lock job cat'
exact 'kvorum lock job -- env | grep -oE "^ETCD_LOCK_(KEY|REV)=" | sort'
exits 'kvorum lock'
launch holder kvorum lock job
await "grep job/ $PRIVATE/holder.log"
finish holder INT
exits ': kvorum lock job; cat $PRIVATE/holder.log; exit $ended'
exact 'etcdctl lock job -- sh -c "etcdctl del \$ETCD_LOCK_KEY; sleep 0.5; echo finished"'

launch candidate kvorum elect primary me
await "grep -x me $PRIVATE/candidate.log"
finish candidate INT
exits ': kvorum elect primary me; cat $PRIVATE/candidate.log; exit $ended'

launch mirror kvorum make-mirror --prefix /mirrored/ "${client[other]}"
await "kvorum get /mirrored/a --must-exist --endpoints ${client[other]}"
finish mirror INT
exact ': kvorum make-mirror --prefix /mirrored/; kvorum get /mirrored/a --endpoints ${client[other]}'

for forwarder in proxy gateway; do
	launch $forwarder kvorum $forwarder --endpoints "${client[m1]}" --listen-addr "${client[$forwarder]}"
	await "curl -fs ${client[$forwarder]}/version"
	exact ": kvorum $forwarder --endpoints; kvorum get /mirrored/a --endpoints \${client[$forwarder]}"
	finish $forwarder
	exits ": kvorum $forwarder after SIGTERM; exit \$ended"
done

launch dev kvorum dev --port "$DEV_PORT"
client[dev]=127.0.0.1:$DEV_PORT
ready dev
exact ': kvorum dev --port; kvorum put a 1 --endpoints ${client[dev]}'
finish dev
exits ': kvorum dev after SIGTERM; exit $ended'

section "join token"
KVORUM_OPEN_ACCESS=true launch secure kvorum server --name secure --data-dir "$PRIVATE/secure" --host "$NETWORK.1" \
	--listen-client-urls "http://${client[proxy]}" --advertise-client-urls "http://${client[proxy]}"
client[secure]=${client[proxy]}
ready secure
exits 'kvorum join-token --data-dir $PRIVATE/secure | sed "s/kvj1_[^ ]*/TOKEN/"'
exits 'kvorum join-token --data-dir $PRIVATE/missing'
exits 'kvorum cert client bob --data-dir $PRIVATE/secure'
