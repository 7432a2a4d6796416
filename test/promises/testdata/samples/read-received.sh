# The log of this member depends on a sealed table (f77d9242) with copied files (877b9aa9). No other member could repair it.
. "$TESTDATA/samples/common.sh"
unpack
start receiver --data-dir "$samples/receiver" --listen-peer-urls unix://receiver:1
await "grep 'restored a snapshot' $PRIVATE/receiver.log"
finish receiver
sample_member receiver --force-new-cluster # data of an earlier state format is served only after a leader has raised it
exact 'kvorum get --prefix /copied/ --consistency s --keys-only | grep -c .'
exact 'kvorum get --prefix /copied/ --consistency s | cksum'
