# Stages that wait for a person, by the commands and by HTTP.
serve m1
newest_format m1
kvorum apply - /c/ --format yaml --message first <<<'pool: 1'
for machine in web1 web2; do
	launch $machine kvorum sync /c/ "$PRIVATE/$machine" --report --machine $machine
done
await 'kvorum machines | grep -c " current " | grep -x 2'

echo 'pool: 2' >second.yaml
json 'kvorum apply second.yaml /c/ --message second --stages machine=web2:manual,100% --tolerate 1 --dry-run -w json'
exits 'kvorum release approve /c/'
launch rollout kvorum apply second.yaml /c/ --message second --stages machine=web2:manual,100% --tolerate 1 --observe 1s
await 'grep -x 2 $PRIVATE/web2/pool'
exact 'cat $PRIVATE/web1/pool'
await 'kvorum release approve /c/'
wait "${pid[rollout]}"
json 'kvorum release show /c/ 2 -w json'

section "by HTTP"
await 'kvorum machines | grep -c " current " | grep -x 2'
status POST '/api/v1/releases/edit?prefix=/c/&stages=1:manual' "--data-binary '{\"key\":\"L2MvbmV3\",\"value\":\"Mw==\",\"message\":\"third\"}'"
await 'curl -fs -X POST "$ETCDCTL_ENDPOINTS/api/v1/releases/approve?prefix=/c/"'
await 'grep -x 3 $PRIVATE/web2/new'
exact 'kvorum get /c/new'
