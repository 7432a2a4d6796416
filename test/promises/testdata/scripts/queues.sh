# Queues, with commands and by HTTP.
serve m1
await 'kvorum enqueue warm up && kvorum queues delete warm'

exact 'kvorum enqueue mail first'
exact 'printf second | kvorum enqueue mail'
json 'kvorum enqueue mail third --id order --attempts 1 -w json'
exact 'kvorum enqueue mail third --id order'
exits 'kvorum enqueue mail fourth --max-length 1'
exits 'kvorum enqueue "not valid" job'
exact 'kvorum queues cat mail 1'
exits 'kvorum queues cat mail 99'
exits 'kvorum queues | head -1'
json 'kvorum queues -w json'
exits 'kvorum queues show mail | head -1'
json 'kvorum queues show mail -w json'
await "curl -s ${client[m1]}/metrics | grep '^kvorum_queue_jobs'"
metrics kvorum_queue_
exact 'kvorum work mail --drain -- sh -c "echo \$KVORUM_QUEUE \$KVORUM_JOB \$KVORUM_JOB_ATTEMPT; grep -v third"'
exact 'kvorum queues dead mail | grep -c "^3 "'
json 'kvorum queues dead mail -w json'
exits 'kvorum queues retry mail'
kvorum work mail --drain -- false
exits 'kvorum queues discard mail all'
exits 'kvorum queues delete mail'

section HTTP
receipt() { receipt=$(sed -n 's/^Kvorum-Receipt: \(.*\)\r$/\1/p' "$PRIVATE/headers"); }
request POST /api/v1/queues/web '--data-binary job'
request POST '/api/v1/queues/web?attempts=1&id=a' '--data-binary other'
request GET /api/v1/queues
request GET /api/v1/queues/web
request GET /api/v1/queues/web/jobs/1
request POST '/api/v1/queues/web/take?ttl=600&worker=w'
exact 'grep -o "^Kvorum-[A-Za-z]*" $PRIVATE/headers | grep -E "Receipt|Job|Attempt" | sort'
receipt
request GET /api/v1/queues/web/claims
json 'kvorum queues claims web -w json'
request PUT '/api/v1/queues/web/claims/$receipt?ttl=600'
request DELETE '/api/v1/queues/web/claims/$receipt'
section "HTTP, a job that fails"
status PUT '/api/v1/queues/web/claims/$receipt'
status POST '/api/v1/queues/web/take?ttl=600'
receipt
request POST '/api/v1/queues/web/claims/$receipt/release?error=broken'
status POST /api/v1/queues/web/take
request GET /api/v1/queues/web/dead
request POST /api/v1/queues/web/retry/2
request POST /api/v1/queues/web/retry
status DELETE /api/v1/queues/web/dead/2
request DELETE /api/v1/queues/web/dead
request DELETE /api/v1/queues/web
