# JSON results of commands that print text as they work, and the lists of 0.7.0.
serve m1
await 'kvorum quota set /unused/ --keys 1'
echo 'pool: 10' >config.yaml
shape 'kvorum apply config.yaml /c/ --message first -w json'
shape 'kvorum export /c/ out.yaml -w json'
shape 'KVORUM_WRITE_OUT=json kvorum cp /c/ /d/'
shape 'ETCDCTL_WRITE_OUT=json kvorum snapshot save s.db'
shape 'ETCDCTL_WRITE_OUT=json kvorum snapshot status s.db'
shape 'ETCDCTL_WRITE_OUT=json kvorum version'
shape 'kvorum release list -w json'
for family in services locks queues machines events; do exits "kvorum $family list"; done
exits 'kvorum member remove 1234 --if-exists'
status POST /api/v1/queues/mail "-H 'If-Match: *'" -d job
