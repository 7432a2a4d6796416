# Opens what make-data.sh has stored. Version 0.1.0 had no exports, incremental backups or witnesses.
. "$TESTDATA/samples/common.sh"
unpack

content() {
	exact 'kvorum get --prefix / --keys-only'
	exact 'kvorum get --prefix / | cksum'
	exact 'kvorum get /config/colour --rev 2'
	exact 'kvorum get --prefix / -w fields | grep -E "CreateRevision|ModRevision|Version|Lease" | cksum'
	exact 'kvorum lease list'
}

restored() { # NAME COMMAND...
	section "$1"
	"${@:2}" --data-dir "$samples/restored"
	sample_member restored
	ETCDCTL_ENDPOINTS=${client[restored]} content
	finish restored
	rm -r "$samples/restored"
}

section "a killed server"
sample_member killed
content
if [ "$VERSION" != 0.1.0 ]; then
	for document in folder folder.yaml folder.json; do
		exact "kvorum apply \$samples/$document /config/ --prune --dry-run --exit-code >/dev/null"
	done
	kvorum put /config/colour green
	exact 'kvorum sync /config/ $samples/folder --once >/dev/null && cat $samples/folder/colour'
fi
finish killed

restored "a snapshot" kvorum snapshot restore "$samples/snapshot.db" --bump-revision 0 \
	--initial-cluster default=unix://restored:1 --initial-advertise-peer-urls unix://restored:1
exits 'kvorum backup verify $samples/encrypted --all --identity $PRIVATE/identity'
encrypted=(kvorum restore "$samples/encrypted" --identity "$PRIVATE/identity" --bump-revision 0)
restored "encrypted changes" "${encrypted[@]}"
restored "encrypted changes up to a revision" "${encrypted[@]}" --revision 4
[ "$VERSION" != 0.1.0 ] || return 0

restored "incremental backups" kvorum restore "$samples/incremental" --bump-revision 0
exits 'kvorum backup verify $samples/incremental --all'

section "one of two members, and the witness"
place m1
sample_witness "${client[m1]}"
sample_member m1
exact 'kvorum get /witnessed --endpoints ${client[m1]}'
exact 'kvorum put /witnessed 3 --endpoints ${client[m1]}'
