# The releases of a folder, and a rollout to one machine.
serve m1
newest_format m1
echo 'pool: 10' >config.yaml
exits 'kvorum apply config.yaml /c/ --message first --check "grep -qx 10 {{.src}}/pool"'
launch sync kvorum sync /c/ "$PRIVATE/synced" --report --machine one --tag canary --health "! grep -qx 0 $PRIVATE/synced/pool"
await 'kvorum machines | grep current'
echo 'pool: 20' >config.yaml
exits 'kvorum apply config.yaml /c/ --message second --stages tag=canary,100% --observe 1s --wait'
echo 'pool: 0' >config.yaml
exits 'kvorum apply config.yaml /c/ --message bad --stages 1 --observe 1s'
exact 'kvorum get /c/pool'
finish sync

exact 'kvorum release list /c/ | awk "{print \$1, \$2}"'
json 'kvorum release show /c/ 1 -w json'
exits 'kvorum release diff /c/ 1 2'
json 'kvorum release diff /c/ 1 2 -w json'
exits 'kvorum release abort /c/'
exits 'kvorum release rollback /c/ 1'
exact 'kvorum get /c/pool'

request GET /api/v1/releases/folders
request GET '/api/v1/releases/diff?prefix=/c/&from=1&to=2'
status GET '/api/v1/releases?prefix=/c/'
status POST '/api/v1/releases/abort?prefix=/c/'
status POST '/api/v1/releases/rollback?prefix=/c/&to=2'
exact 'kvorum get /c/pool'

section "a directory that was not swapped"
exits 'kvorum rollback-to-etcd --data-dir $PRIVATE/synced'
