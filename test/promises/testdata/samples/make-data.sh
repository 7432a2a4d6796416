# Stores a killed server, its snapshot, backups and exports, and one of two members with their witness.
. "$TESTDATA/samples/common.sh"
mkdir "$samples/encrypted"

sample_member killed --backup-to "$samples/encrypted" --backup-recipients $recipient --backup-changes-interval 1s --backup-pieces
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
mkdir "$samples/incremental"
kvorum backup now "$samples/incremental" --pieces
kvorum put /config/size 3
kvorum backup now "$samples/incremental" --pieces
for target in folder folder.yaml folder.json; do kvorum export /config/ "$samples/$target"; done
kvorum put /last 1
await "kvorum restore $samples/encrypted --identity $PRIVATE/identity --revision $(revision) --data-dir $PRIVATE/trial"
finish killed KILL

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
pack
