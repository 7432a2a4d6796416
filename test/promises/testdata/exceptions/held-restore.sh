# A restore that holds the data format lowers it, so the cluster ignores idempotency keys and executes a write twice.
# wrong in: 0.7.0
serve m1
await 'curl -fs -X PUT "$ETCDCTL_ENDPOINTS/api/v1/kv?key=/ready" -H "Idempotency-Key: ready" -d $RANDOM; [ $? = 22 ]'
kvorum snapshot save s.db
finish m1
export KVORUM_HOLD_FORMAT=true
kvorum snapshot restore s.db --data-dir restored
serve m1 --data-dir restored
for attempt in 1 2; do curl -fs -X PUT "$ETCDCTL_ENDPOINTS/api/v1/kv?key=/once" -H 'Idempotency-Key: once' -d 1; done
kvorum get /once -w fields | grep -x '"Version" : 1' || wrong "the write was executed twice"
