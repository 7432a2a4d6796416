# The flags that 0.5.0 added to earlier commands.
serve m1
await 'kvorum enqueue mail job'
kvorum put /c/json '{"n":1.0}'
echo '{{(key "json" | json).n | printf "%T"}}' >template
exact 'kvorum sync /c/ --once --legacy-templates --template template:out && cat out'
echo '{a: {}, b: 1}' >document.yaml
exact 'kvorum apply document.yaml /d/ --skip-empty --skip-ttl >/dev/null && kvorum get --prefix /d/'
exact 'kvorum lock job --min-hold 10ms --finish-wait forever -- echo held'
exact 'kvorum del --prefix /d/ --yes'
exits 'kvorum rm -r /c -y'
exact 'kvorum queues delete mail --yes'
shape 'kvorum compaction 2 --yes'
await 'kvorum role add team'
exits 'kvorum role grant-permission team readwrite --service web --queue mail --lock job'
shape 'kvorum role get team'
exact 'kvorum role delete team --yes'
