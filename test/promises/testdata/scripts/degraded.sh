# Exit codes while a cluster changes its members, loses one, and loses its quorum.
cluster m1 m2 m3
place m4
kvorum put a 1
m1=$(id m1) m3=$(id m3)

section healthy
exits 'kvorum status --exit-code'
exits 'kvorum endpoint health --cluster'
exits 'kvorum move-leader $m1 --endpoints ${client[m1]},${client[m2]},${client[m3]}'
exits 'kvorum member update $m3 --peer-urls http://${peer[m3]}'
await "kvorum member add m4 --learner --peer-urls http://${peer[m4]} >$PRIVATE/added"
exits ': kvorum member add m4 --learner; grep -v ^ETCD_INITIAL_CLUSTER= $PRIVATE/added'
m4=$(id m4)
exits 'kvorum member promote $m4'
exits 'kvorum member remove $m4'

section "one member is down"
finish m3 KILL
await "! kvorum status --exit-code --command-timeout 5s --dial-timeout 1s"
await "kvorum put a 1"
short='--command-timeout 2s --dial-timeout 2s'
together <<'END'
kvorum status --command-timeout 15s --dial-timeout 2s
kvorum status --exit-code --command-timeout 15s --dial-timeout 2s
kvorum endpoint health --cluster $short
etcdctl endpoint health --cluster $short
kvorum endpoint status --cluster $short
kvorum get a --endpoints ${client[m3]} $short
etcdctl get a --endpoints ${client[m3]} $short
kvorum get a --endpoints ${client[m3]},${client[m1]}
kvorum put b 1
kvorum member list
kvorum doctor
kvorum snapshot save $PRIVATE/degraded.db
END

section "no quorum"
finish m2 KILL
await "kvorum endpoint status -w fields | grep '\"Leader\" : 0'"
exact 'kvorum get a --consistency s'
together <<'END'
kvorum get a $short
etcdctl get a $short
kvorum put a 2 $short
etcdctl put a 2 $short
kvorum del a $short
kvorum lease grant 60 $short
kvorum lock job true $short
kvorum member remove $m3 $short
kvorum member list --consistency s
kvorum endpoint health $short
etcdctl endpoint health $short
kvorum endpoint status
kvorum status --exit-code --command-timeout 5s --dial-timeout 2s
kvorum doctor --command-timeout 5s --dial-timeout 2s
kvorum snapshot save $PRIVATE/alone.db
curl -fs ${client[m1]}/health
curl -fs ${client[m1]}/readyz
curl -fs ${client[m1]}/livez
END
