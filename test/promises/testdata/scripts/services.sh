# Service discovery, and the machines that follow a folder.
serve m1 --listen-dns "$NETWORK.1:8053"

request PUT /api/v1/services/web/n1 '-d addr=10.0.0.1:80 -d ttl=600 -d tag=eu -d meta=a=b -d note=text'
exact 'kvorum get /kvorum/services/web/n1'
await "kvorum services web | grep passing && curl -s ${client[m1]}/api/v1/services/web | grep n1"
request GET /api/v1/services
request GET /api/v1/services/web
request GET '/api/v1/services/web?format=text'
request GET '/api/v1/services?format=prometheus'
request GET /v1/agent/self
request GET /v1/catalog/services
request GET /v1/health/service/web
request GET /v1/health/state/any
exits 'kvorum services'
json 'kvorum services -w json'
json 'kvorum services web -w json'
metrics 'kvorum_(service|dns)'
exits 'kvorum drain web/n1 --reason update'
exact 'kvorum get /kvorum/services/web/n1'
exits 'kvorum drain web/n1 --undo'
request PUT /api/v1/services/web/n1/drain
request DELETE /api/v1/services/web/n1/drain
request DELETE /api/v1/services/web/n1

section register
exact 'kvorum register job --id a -- sh -c "exit 7"'
launch register kvorum register db 10.0.0.5:5432 --id a --no-check --ttl 10m --drain-wait 0 --also 'lb/{id}={host} {port}'
await 'kvorum get lb/a --must-exist'
exact 'kvorum get lb/a'
finish register
exact ': kvorum register after SIGTERM; kvorum get lb/a; exit $ended'

section machines
kvorum put /config/a 1
request GET '/api/v1/folder?prefix=/config/'
launch sync kvorum sync /config/ "$PRIVATE/synced" --report --machine one
await 'kvorum machines | grep current'
json 'kvorum machines -w json'
request GET /api/v1/machines
echo 'a: 2' >"$PRIVATE/a.yaml"
exact 'kvorum apply $PRIVATE/a.yaml /config/ --wait=2m >/dev/null && cat $PRIVATE/synced/a'
