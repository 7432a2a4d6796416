# Opens what make-batch.sh has stored: a log with the commands of state format 12 (1f9e2e0).
. "$TESTDATA/samples/common.sh"
unpack
sample_member batch

section "the log"
exact 'kvorum get --prefix /kvorum/queues/mail/ --rev $(cat $samples/batch-revision)'
exact 'kvorum get --prefix /kvorum/queues/numbers/jobs/0000000000005 --rev $(cat $samples/batch-revision)'
exact 'kvorum get --prefix /kvorum/queues/done/ --rev $(cat $samples/batch-revision) -w fields | grep -E "Key|ModRevision"'

section "a repeated request"
jobs='{"jobs":[{"body":"a"},{"max_length":1},{"body":"b"}]}'
exact 'curl -fs -H "Idempotency-Key: batch" "$ETCDCTL_ENDPOINTS/api/v1/queues/mail/jobs" -d "$jobs" | grep -oE "\"(status|id)\":[^,}]*"'
