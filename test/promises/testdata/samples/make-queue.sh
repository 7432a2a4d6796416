# Stores a member that was killed while only its log had the commands of a queue.
. "$TESTDATA/samples/common.sh"

sample_member queue
await "grep 'committed the history ID' $PRIVATE/queue.log"
mail=$ETCDCTL_ENDPOINTS/api/v1/queues/mail
curl -fs -H 'Idempotency-Key: added' "$mail?attempts=3" -d first
curl -fs "$mail?id=unique&id_ttl=86400" -d second
kvorum enqueue mail delayed --delay 24h
curl -fs -H 'Idempotency-Key: taken' -X POST "$mail/take?ttl=86400&worker=sample"
revision >"$samples/queue-revision"
finish queue KILL
pack
