# Opens what make-queue.sh has stored: a log with the commands of state format 11 (356df903).
. "$TESTDATA/samples/common.sh"
unpack
sample_member queue

section "the log"
exact 'kvorum get --prefix /kvorum/queues/ --rev $(cat $samples/queue-revision)'
exact 'kvorum get --prefix /kvorum/queues/ --rev $(cat $samples/queue-revision) -w fields | grep -E "ModRevision|Lease"'

section "repeated requests"
exact 'curl -fs -H "Idempotency-Key: added" "$ETCDCTL_ENDPOINTS/api/v1/queues/mail?attempts=3" -d first'
exact 'curl -fs -H "Idempotency-Key: taken" -X POST "$ETCDCTL_ENDPOINTS/api/v1/queues/mail/take?ttl=86400&worker=sample"'
exact 'curl -fs "$ETCDCTL_ENDPOINTS/api/v1/queues/mail?id=unique&id_ttl=86400" -d second'
