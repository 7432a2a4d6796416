# Snapshots, backups and recovery, and where their files end up.
serve m1
kvorum put a 1
own="--name r --initial-cluster r=http://${peer[m1]} --initial-advertise-peer-urls http://${peer[m1]}"

exits 'kvorum snapshot save s.db'
exits 'etcdctl snapshot save e.db'
exits 'kvorum snapshot status s.db | cut -d, -f2-'
json 'kvorum snapshot status s.db -w json'
json 'etcdutl snapshot status s.db -w json'
exits 'kvorum hashkv s.db'
json 'etcdutl hashkv s.db -w json'
exits 'kvorum snapshot status missing.db'
exits 'etcdutl snapshot restore s.db'
exits 'etcdctl snapshot restore s.db $own'
exits 'kvorum snapshot restore s.db $own --data-dir from-snapshot'
section again
exits 'kvorum snapshot restore s.db $own --data-dir from-snapshot'

section backups
mkdir backups
exits 'kvorum backup list backups'
exits 'kvorum backup now backups'
kvorum put a 2
section "second backup"
exits 'kvorum backup now backups'
exits 'kvorum backup list backups'
json 'kvorum backup list backups -w json'
exits 'kvorum backup verify backups --all'
finish m1
exits ': kvorum server, after SIGTERM; exit $ended'

section restore
exits 'kvorum restore backups --data-dir from-backup | grep ^Restored'
exits 'kvorum restore backups --data-dir $PRIVATE/too-new --revision 99'
exits 'kvorum restore missing --data-dir $PRIVATE/nothing'
exits 'kvorum recover $PRIVATE/m1'
exits 'kvorum recover $PRIVATE/m1 --data-dir recovered'
exits 'etcdutl defrag --data-dir $PRIVATE/m1'
for dir in from-snapshot from-backup recovered; do
	section "$dir"
	serve m1 --data-dir "$dir"
	exact 'kvorum get a'
	finish m1
done

section "default directory"
exits 'kvorum restore backups'
listen m1
ready m1
exact 'kvorum get a'
