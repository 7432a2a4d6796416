# A job with an idempotency key leaves further keys behind, so a queue without jobs exceeds its quota.
# wrong in: 0.6.0 0.7.0 0.8.0 0.9.0
# excuses: ^0\.6\.0/retries, .*: kvorum get /kvorum/queues/mail/ids/ --print-value-only => prints
serve m1
await 'curl -fs -X PUT "$ETCDCTL_ENDPOINTS/api/v1/kv?key=/ready" -H "Idempotency-Key: ready" -d $RANDOM; [ $? = 22 ]'
kvorum quota set /kvorum/queues/mail/ --keys 8
for job in $(seq 10); do
	curl -fs "$ETCDCTL_ENDPOINTS/api/v1/queues/mail" -H "Idempotency-Key: job-$job" -d text || wrong "the empty queue rejects job $job"
	kvorum work mail --drain true
done
