# "snapshot restore" fills ./default.etcd, and two snapshots of one state restore to one cluster.
serve m1
place m2
kvorum put a 1
# The time of a revision is stored up to a second after it.
await "kvorum snapshot save $PRIVATE/m1.db && kvorum snapshot save $PRIVATE/m2.db && cmp $PRIVATE/m1.db $PRIVATE/m2.db"
finish m1

section "default directory"
own="--initial-cluster default=http://${peer[m1]} --initial-advertise-peer-urls http://${peer[m1]}"
exits 'kvorum snapshot restore $PRIVATE/m1.db $own'
listen m1 --data-dir default.etcd
ready m1
exact 'kvorum get a'
finish m1

section "a snapshot for each member"
for name in m1 m2; do
	rm -rf "${PRIVATE:?}/$name"
	kvorum snapshot restore "$PRIVATE/$name.db" --data-dir "$PRIVATE/$name" --name $name \
		--initial-cluster "m1=http://${peer[m1]},m2=http://${peer[m2]}" --initial-advertise-peer-urls "http://${peer[$name]}"
	start $name
done
ready m1 m2
exact 'kvorum get a --endpoints ${client[m2]}'
