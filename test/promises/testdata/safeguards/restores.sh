# Restores and recoveries choose the right data.
serve m1
kvorum put a 1
kvorum snapshot save "$PRIVATE/s.db"
finish m1

# Deleting NAME.etcd deletes the restored data, so a script can restore again.
for round in 1 2 3; do
	kvorum snapshot restore "$PRIVATE/s.db" || wrong "restore $round has failed"
	[ -e default.etcd/identity.json ]
	rm -rf default.etcd
done

# recover does not choose between an emptied member and its former data, which have nothing in common.
mv "$PRIVATE/m1" "$PRIVATE/former"
serve m1
finish m1
! kvorum recover "$PRIVATE/m1" "$PRIVATE/former" || wrong "one of two histories is called complete"
