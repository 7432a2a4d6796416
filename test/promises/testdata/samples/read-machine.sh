# Opens what make-machine.sh has stored.
. "$TESTDATA/samples/common.sh"
unpack
machine=$samples/machine
sample_member recipes

section "the log" # a lock with its grant (2e63643e), and jobs with their markers (c724a620)
exact 'kvorum get --prefix "" --rev $(cat $machine/revision) --keys-only | grep -E "^(report|/kvorum/queues)/"'
exact 'kvorum get --prefix "" --rev $(cat $machine/revision) | cksum'
exact 'kvorum work other --drain -- cat'

section "a job that is due" # 46812ef5
await 'curl -fs -X POST $ETCDCTL_ENDPOINTS/api/v1/queues/mail/take | grep -x due'

section "releases" # drift_only (709e6f31) and departed (8014be38)
exact 'kvorum release list /edited/ -w json | grep -oE "\"(number|status)\": ?[^,]+"'
exits 'kvorum apply $machine/quoted.env /env/ --prune --dry-run --exit-code' # single quotes (ba714933)

section "the originals" # .kvorum-undo and .kvorum-release (709e6f31), .kvorum-deleted (a624f99b)
original=$machine/.conf.kvorum-undo/.1 # version 0.9.0 kept the journals beside their targets
if [ "$VERSION" != 0.9.0 ]; then
	mkdir -p "$XDG_STATE_HOME/kvorum-sync"
	for target in conf files; do mv "$machine/journal-$target" "$(journal "$machine/$target")"; done
	original=$(journal "$machine/conf")/.1
fi
python3 -c 'import json, os, sys; [os.setxattr(sys.argv[1], n, v.encode()) for n, v in json.load(sys.stdin).items()]' \
	"$original" <"$machine/attributes.json"
sync() { kvorum sync /app/ "$machine/files" --template "$machine/template:$machine/conf" --once "$@"; }
exits 'sync'
exact 'cd $machine; cat conf; grep -r "" files/* | sort; stat -c %a files/secret; find . -name "*.kvorum-undo"'

section "a store that has lost the release"
cp -a "$machine" "$PRIVATE/copy"
serve empty
kvorum put /app/pool 9 --endpoints "${client[empty]}"
exits 'kvorum sync /app/ $PRIVATE/copy/files --once --endpoints ${client[empty]}'
exact 'cat $PRIVATE/copy/files/pool'

section "a deleted file that returns"
kvorum put /app/gone 2
exits 'sync'
exact 'stat -c %a $machine/files/gone'
