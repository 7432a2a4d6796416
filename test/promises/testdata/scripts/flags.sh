# Flags that skip keys, confirm deletions and grant permissions.
serve m1
await 'kvorum enqueue mail job'
kvorum put /c/a 1
echo '{a: {}, b: 1}' >document.yaml
exact 'kvorum apply document.yaml /d/ --skip-empty --skip-ttl >/dev/null && kvorum get --prefix /d/'
exact 'kvorum lock job --min-hold 10ms --finish-wait forever -- echo held'
exact 'kvorum del --prefix /d/ --yes'
exits 'kvorum rm -r /c -y'
exact 'kvorum queues delete mail --yes'
exits 'kvorum compaction 2 --yes'
await 'kvorum role add team'
exits 'kvorum role grant-permission team readwrite --service web --queue mail --lock job'
exits 'kvorum role get team'
exact 'kvorum role delete team --yes'
