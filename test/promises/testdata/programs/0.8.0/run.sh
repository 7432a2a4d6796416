. "$TESTDATA/programs/common.sh"
rest='labels.env: prod, labels.json: "{}", db: {host: db1}' # a file is not an entry of a map
release /app/ "{pool: 10, $rest}"
start_machines
both_have app '{false 10 {0} map[env:prod] {db1}}'

echo "{pool: 20, $rest}" >candidate.yaml
launch rollout kvorum apply candidate.yaml /app/ --message candidate --stages 100%:manual
both_have app '{false 20 {0} map[env:prod] {db1}}'
await 'kvorum release approve /app/'
wait "${pid[rollout]}"
all_current
both_reject /app/ "{pool: null, $rest}" pool
