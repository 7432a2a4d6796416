# Stores a member and a machine that were killed while the machine had a candidate.
. "$TESTDATA/samples/common.sh"

sample_member recipes
await 'kvorum quota set /unused/ --keys 1'
machine=$samples/machine
mkdir -p "$machine/files"
echo '{{range keys ""}}{{.Key}}={{.Value}} {{end}}' >"$machine/template"
release() { kvorum apply - "$1" --format yaml --prune --message change "${@:3}" <<<"$2"; }
current() { await "kvorum machines $1 | grep ' current '"; }

# The only release of /edited/ records an edit, and the machine of its first rollout leaves.
kvorum put /edited/a 1
launch leaver kvorum sync /edited/ "$PRIVATE/leaver" --report --machine leaver
current /edited/
launch rollout release /edited/ 'a: 2' --stages 1:1h
await 'grep -x 2 $PRIVATE/leaver/a'
finish leaver
wait "${pid[rollout]}" || true
kvorum get --prefix /kvorum/releases//edited/ >"$PRIVATE/edited"
grep '"drift_only":true' "$PRIVATE/edited"
grep '"departed":true' "$PRIVATE/edited"

release /app/ '{pool: 1, secret: s, gone: 1, db: {host: db1}}'
launch machine kvorum sync /app/ "$machine/files" --template "$machine/template:$machine/conf" --report --machine web
current /app/
chmod 600 "$machine/files/secret" "$machine/files/gone"
release /app/ '{pool: 1, secret: s, db: {host: db1}}' --wait
launch rollout release /app/ '{pool: 2, added: 1}' --stages 1:1h
await 'grep observing $PRIVATE/rollout.log && grep added $machine/conf'
finish machine KILL
kvorum release abort /app/
wait "${pid[rollout]}" || true
for target in conf files; do mv "$(journal "$machine/$target")" "$machine/journal-$target"; done # their names depend on the path
ls "$machine"/{journal-{conf,files}/.index,files/{.kvorum-release,.kvorum-deleted}}
python3 -c 'import json, os, sys; json.dump({n: os.getxattr(sys.argv[1], n).decode() for n in os.listxattr(sys.argv[1])}, sys.stdout)' \
	"$machine/journal-conf/.1" >"$machine/attributes.json"
grep user.kvorum.release "$machine/attributes.json"

kvorum put /env/GREETING 'say "hi" to $USER'
kvorum export /env/ "$machine/quoted.env"
grep "='" "$machine/quoted.env"

# Only the log has the last entries: a job with its marker and a generated ID, and a lock with its grant.
kvorum enqueue mail due --delay 24h
kvorum put "$(kvorum get --prefix /kvorum/queues/mail/delays/ --keys-only | head -1)" 2000-01-01T00:00:01.5Z --ignore-lease
curl -fs -H 'Idempotency-Key: once' "$ETCDCTL_ENDPOINTS/api/v1/queues/other" -d marked
curl -fs "$ETCDCTL_ENDPOINTS/api/v1/queues/other" -d plain
launch holder kvorum lock report --ttl 15
await 'grep ^report/ $PRIVATE/holder.log'
revision >"$machine/revision"
finish recipes KILL
finish holder KILL
pack
