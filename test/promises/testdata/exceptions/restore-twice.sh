# Deleting NAME.etcd leaves the restored data elsewhere, so the next restore fails.
# wrong in: 0.2.0 0.4.0
# excuses: ^for run .* snapshot restore s\.db \|\| .* => exit code 1,
serve m1
kvorum snapshot save "$PRIVATE/s.db"
finish m1
for round in 1 2 3; do
	kvorum snapshot restore "$PRIVATE/s.db" || wrong "restore $round has failed"
	[ "$VERSION" = 0.2.0 ] || [ -e default.etcd/identity.json ] # that version restores only elsewhere
	rm -rf default.etcd
done
