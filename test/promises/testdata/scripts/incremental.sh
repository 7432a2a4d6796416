# "snapshot restore" fills the directory of "kvorum server", and backups can be incremental.
serve m1
kvorum put a 1
kvorum snapshot save "$PRIVATE/s.db"
mkdir "$PRIVATE/backups"
exits 'kvorum backup now $PRIVATE/backups --pieces'
json 'kvorum backup list $PRIVATE/backups -w json'
exits 'kvorum backup download downloaded.db $PRIVATE/backups'
finish m1

own="--initial-cluster default=http://${peer[m1]} --initial-advertise-peer-urls http://${peer[m1]}"
exits 'kvorum snapshot restore $PRIVATE/s.db $own'
listen m1
ready m1
exact 'kvorum get a'

section "KVORUM_DATA_DIR"
mkdir elsewhere
exits 'cd elsewhere && KVORUM_DATA_DIR=$HOME/configured kvorum snapshot restore $PRIVATE/s.db $own'
