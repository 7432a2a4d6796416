# Lets the release $VERSION store its samples, which read.sh opens.
. "$TESTDATA/samples/common.sh"
samples=$PRIVATE/samples
mkdir -p "$samples/encrypted"
incremental=()
[ "$VERSION" = 0.1.0 ] || incremental=(--backup-pieces)

sample_member killed --backup-to "$samples/encrypted" --backup-recipients $recipient --backup-changes-interval 1s \
	"${incremental[@]}"
await "kvorum backup verify $samples/encrypted --identity $PRIVATE/identity"
lease=$(kvorum lease grant 3000000000 | cut -d' ' -f2)
kvorum put /config/colour red
kvorum put /config/colour blue
kvorum put /config/db/port 5432
kvorum put /leased 1 --lease "$lease"
yes 0123456789 | head -c 1400000 | kvorum put /large
kvorum put /deleted 1
kvorum del /deleted
kvorum snapshot save "$samples/snapshot.db"
if [ "$VERSION" != 0.1.0 ]; then
	mkdir "$samples/incremental"
	kvorum backup now "$samples/incremental" --pieces
	kvorum put /config/size 3
	kvorum backup now "$samples/incremental" --pieces
	for target in folder folder.yaml folder.json; do kvorum export /config/ "$samples/$target"; done
fi
kvorum put /last 1
await "kvorum restore $samples/encrypted --identity $PRIVATE/identity --revision $(revision) --data-dir $PRIVATE/trial"
finish killed KILL

if [ "$VERSION" != 0.1.0 ]; then
	place m1 m2
	export ETCDCTL_ENDPOINTS=${client[m1]}
	sample_member m1
	sample_member m2 --join "${client[m1]}"
	await "kvorum member list | grep -c ', false$' | grep -x 2"
	sample_witness "${client[m1]}"
	await "grep 'ready to vote' $PRIVATE/witness.log"
	kvorum put /witnessed 1
	finish m2
	await "kvorum put /witnessed 2"
	finish witness
	finish m1
	rm -r "$samples/m2"
fi
if [ "$VERSION" = 0.8.0 ]; then # a member dies after its log has recorded a snapshot, as it moves the table's marker
	place sender receiver
	export ETCDCTL_ENDPOINTS=${client[sender]}
	sample_member sender
	value=$(head -c 6000 /dev/urandom | base64 -w0) # only the archive can compress its repetitions
	for i in $(seq 100); do kvorum put "/copied/$i" "$value"; done
	kvorum defrag
	strace -f -o /dev/null -P "$samples/receiver/table/marker.table.000002.table-000002" -e inject=openat:signal=KILL \
		kvorum server --name receiver --data-dir "$samples/receiver" --join "${client[sender]}" --listen-peer-urls unix://receiver:1 \
		--listen-client-urls "http://${client[receiver]}" --advertise-client-urls "http://${client[receiver]}" || true
	ls "$samples"/receiver/table/{marker.table.000001.*,table-000002/*.sst}
	finish sender
	rm -r "$samples/sender"
fi
if [ "$VERSION" = 0.9.0 ]; then . "$TESTDATA/samples/make-machine.sh"; fi
if [ "$VERSION" = 0.10.0 ]; then . "$TESTDATA/samples/make-queue.sh"; fi
pack_samples "$VERSION"
