# Stores the records that are not ordinary keys, such as users, tokens, quotas, locks and jobs, and a member that must rejoin.
. "$TESTDATA/samples/common.sh"

sample_member records --auth-token-ttl $century
await 'kvorum user add root:secret'
kvorum user grant-role root root
kvorum role add app
kvorum role grant-permission app readwrite --prefix /config/
for user in alice bob; do
	kvorum user add $user:secret
	kvorum user grant-role $user app
done
kvorum put /config/db/port 5432

await 'kvorum quota set /config/ --keys 2'
kvorum user suspend bob
kvorum cert revoke 5B1F09C2D47E
api=${client[records]}/api/v1
curl -fs -X POST "$api/locks/report?ttl=86400&owner=me" >"$samples/lock.json"
kvorum enqueue mail dead --attempts 1
kvorum work mail --drain -- false
kvorum enqueue mail claimed
curl -fs -D "$samples/claim.txt" -X POST "$api/queues/mail/take?ttl=86400"
kvorum enqueue mail delayed --delay 24h
# A delay also stores its due time, which must not pass while the sample is in use. The longest delay is too short for that.
kvorum put "$(kvorum get --prefix /kvorum/queues/mail/delays/ --keys-only | head -1)" 2200-01-01T00:00:01.5Z --ignore-lease
kvorum enqueue mail waiting
for id in n1 n2; do curl -fs -X PUT "$api/services/web/$id" -d addr=10.0.0.1:80 -d ttl=86400 -d tag=eu; done
kvorum drain web/n2 --reason update
kvorum export /config/ "$samples/nested.yaml" --nested
kvorum export /config/ "$samples/folder.env"
launch sync kvorum sync /config/ "$PRIVATE/synced" --report --machine one
await 'kvorum machines | grep current'
finish sync KILL

kvorum auth enable
curl -fs "${client[records]}/v3/auth/authenticate" -d '{"name":"alice","password":"secret"}' |
	sed -E 's/.*"token": ?"([^"]*)".*/\1/' >"$samples/token"
kvorum --user root:secret snapshot save "$samples/snapshot.db"
finish records

# m2 starts with an outdated copy of its data, stops, and is then asked to rejoin.
place m1 m2
export ETCDCTL_ENDPOINTS=${client[m1]}
sample_member m1
sample_member m2 --join "${client[m1]}"
await "kvorum member list | grep -c ', false$' | grep -x 2"
sample_member m3 --join "${client[m1]}"
await "kvorum member list | grep -c ', false$' | grep -x 3"
await 'kvorum quota set /a --keys 1'
finish m2
cp -a "$samples/m2" "$PRIVATE/outdated"
sample_member m2
kvorum put /a 1 --endpoints "${client[m2]}"
sleep 3 # until it has committed its start
finish m2
rm -r "$samples/m2"
mv "$PRIVATE/outdated" "$samples/m2"
start m2 --data-dir "$samples/m2" --listen-peer-urls unix://m2:1
await "[ -e $samples/m2/STOPPED ]"
finish m2
cp -a "$samples/m2" "$samples/stopped"
kvorum rejoin --data-dir "$samples/m2" --join unix://m1:1
finish m3
finish m1
pack
