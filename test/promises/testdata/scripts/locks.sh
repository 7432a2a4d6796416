# Semaphores, fencing, and locks by HTTP.
serve m1

exact 'kvorum lock job --wait 0 -- echo free'
exact 'kvorum lock job --limit 2 -- kvorum lock job --limit 2 -- echo both'
exact 'kvorum lock job -- kvorum lock job --wait 0 -- echo twice'
exact 'kvorum lock job -- sh -c "kvorum put --fence \$KVORUM_LOCK_FENCE /fenced 1"'
exact 'kvorum lock job -- env | grep -oE "^KVORUM_LOCK_(FENCE|TOKEN)=" | sort'
exits 'kvorum put --fence job:2 /fenced 2'
exits 'kvorum del --fence job:2 /fenced'
exact 'kvorum get /fenced'
exact 'kvorum elect primary me -- sh -c "exit 7" >/dev/null'

section HTTP
request POST '/api/v1/locks/report?ttl=600&owner=me'
field() { sed -E "s/.*\"$1\": ?\"([^\"]*)\".*/\1/" "$PRIVATE/body"; }
held=$(field id) fence=$(field fence)
request POST /api/v1/locks/report
request GET /api/v1/locks
request GET /api/v1/locks/report
json 'kvorum locks -w json'
json 'kvorum locks report -w json'
exact 'kvorum locks | cut -d" " -f1'
await "curl -s ${client[m1]}/metrics | grep '^kvorum_lock_holders'"
metrics kvorum_lock_
request PUT '/api/v1/fenced?key=/fenced&fence=$fence' '-d 3'
request DELETE '/api/v1/fenced?key=/fenced&fence=$fence'
request PUT '/api/v1/locks/report/$held'
request DELETE '/api/v1/locks/report/$held'
section "HTTP, after the release"
request PUT '/api/v1/locks/report/$held'
request PUT '/api/v1/fenced?key=/fenced&fence=$fence' '-d 4'
