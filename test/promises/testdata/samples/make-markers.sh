# Stores the markers of forked backups, of a forced member, and of the leases of a queue.
. "$TESTDATA/samples/common.sh"

# The links that name the writer of each backup file (30f7f5b7). A clone and its original save different changes.
backups=(--backup-to "$samples/forked" --backup-changes-interval 1s)
save() {
	kvorum put "$1" 1
	await "ls $samples/forked/*-r$(revision)-*.changes.zst.sha256"
}
serve m1 "${backups[@]}"
await "ls $samples/forked/*.db.zst.sha256"
save both
finish m1
cp -a "$PRIVATE/m1" "$PRIVATE/clone"
serve m1 "${backups[@]}" --data-dir "$PRIVATE/clone"
save clone
finish m1
serve m1 "${backups[@]}"
kvorum put original 0
save original
finish m1
ls "$samples"/forked/*.by-*-after-*

# The address at which --force-new-cluster was applied (d92bf12f).
sample_member forced
export ETCDCTL_ENDPOINTS=${client[forced]}
await 'kvorum member add lost --learner --peer-urls unix://lost:1'
finish forced
sample_member forced --force-new-cluster
await 'kvorum member add later --learner --peer-urls unix://later:1'
finish forced
grep forced_at "$samples/forced/identity.json"

# The IDs of the leases of a producer and a worker (7c101c79).
sample_member queues
export ETCDCTL_ENDPOINTS=${client[queues]}
await 'kvorum user add root:secret'
kvorum user add alice:secret
kvorum role add app
kvorum role grant-permission app readwrite --queue mail
kvorum user grant-role alice app
await 'kvorum quota set --for-user alice --leases 1'
kvorum auth enable
kvorum --user alice:secret enqueue mail claimed
curl -fs -u alice:secret -X POST "${client[queues]}/api/v1/queues/mail/take?ttl=86400"
kvorum --user alice:secret enqueue mail delayed --delay 24h
finish queues
pack
