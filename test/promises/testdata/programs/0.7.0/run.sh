. "$TESTDATA/programs/common.sh"
rest='login: yes, labels.env: prod, labels.app/name: shop, db: {host: db1}'
labels='map[app/name:shop env:prod]'
release /app/ "{pool: null, server.port: 8_080, $rest}"
start_machines
both_have app "{true 7 {8080} $labels {db1}}"
both_reject /app/ "{pool: null, server.port: http, $rest}" 'not a valid int'

# The withdrawal of a candidate makes a key null again.
echo "{pool: 20, server.port: 8_080, $rest}" >candidate.yaml
launch rollout kvorum apply candidate.yaml /app/ --message candidate --stages 100% --observe 1h
both_have app "{true 20 {8080} $labels {db1}}"
finish rollout
both_have app "{true 7 {8080} $labels {db1}}"
all_current

# The outer folder's file does not undo a hotfix of the subfolder.
release /app/db/ 'host: db2' --stages 1,100% --observe 1s
both_have app "{true 7 {8080} $labels {db2}}"
all_current
release /app/ "{pool: null, server.port: 0x50, $rest}" --stages 1,100% --observe 1s
both_have app "{true 7 {80} $labels {db2}}"
both_have db '{db2}'
