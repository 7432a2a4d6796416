# A store that has reached its quota.
serve m1 --quota-backend-bytes 1MiB
head -c 400000 /dev/zero | tr '\0' x >"$PRIVATE/value"
n=0
await "! kvorum put large\$((++n)) <$PRIVATE/value"
await "kvorum alarm list | grep NOSPACE"

exits 'kvorum put a 1'
exits 'etcdctl put a 1'
exits 'kvorum get large1'
exits 'kvorum status'
exits 'kvorum status --exit-code'
exits 'kvorum endpoint health'
exits 'kvorum doctor'
result 'alarm list'
exits 'kvorum del --prefix large'
