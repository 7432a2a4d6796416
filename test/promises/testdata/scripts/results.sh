# JSON results of commands that print text as they work, and lists.
serve m1
newest_format m1
echo 'pool: 10' >config.yaml
json 'kvorum apply config.yaml /c/ --message first -w json'
json 'kvorum export /c/ out.yaml -w json'
json 'KVORUM_WRITE_OUT=json kvorum cp /c/ /d/'
json 'ETCDCTL_WRITE_OUT=json kvorum snapshot save s.db'
json 'ETCDCTL_WRITE_OUT=json kvorum snapshot status s.db'
json 'ETCDCTL_WRITE_OUT=json kvorum version'
json 'kvorum release list -w json'
for family in services locks queues machines events; do exits "kvorum $family list"; done
exits 'kvorum member remove 1234 --if-exists'
status POST /api/v1/queues/mail "-H 'If-Match: *'" -d job
