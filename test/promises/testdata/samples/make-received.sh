# Stores a member that died after its log had recorded a received snapshot, while it moved the storage engine's marker.
. "$TESTDATA/samples/common.sh"

place sender receiver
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
pack
