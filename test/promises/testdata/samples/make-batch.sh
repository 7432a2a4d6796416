# Stores a member that was killed while only its log had a batch of jobs, and the commands of a worker with a backlog.
. "$TESTDATA/samples/common.sh"

sample_member batch
await "grep 'committed the history ID' $PRIVATE/batch.log"
curl -fs -H 'Idempotency-Key: batch' "$ETCDCTL_ENDPOINTS/api/v1/queues/mail/jobs" -d '{"jobs":[{"body":"a"},{"max_length":1},{"body":"b"}]}'
seq 502 | kvorum enqueue numbers --lines # the second request has automatic IDs
seq 3 | kvorum enqueue done --lines
kvorum work done --drain -- true
revision >"$samples/batch-revision"
finish batch KILL
pack
