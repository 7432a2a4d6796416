. "$TESTDATA/programs/common.sh"
files='hosts.allow: "sshd: ALL", labels.json: "{}"' # for other programs
defaults='[local] map[team:shop]'
release /app/ "{login: true, pool: 10, db: {host: db1}, $files}"
start_machines
both_have app "{true 10 $defaults {db1}}"
for subject in picked fenced leads; do both_have $subject true; done
both_have job mail

both_reject /app/ "{login: '', pool: '', db: {host: db1}, $files}" 'not a valid bool'
both_reject /app/ "{login: true, pool: 101, db: {host: db1}, $files}" 'too many connections'

# The outer folder's file still changes the subfolder after a hotfix, and a rollback undoes that.
release /app/db/ 'host: db2'
both_have db '{db2}'
all_current
release /app/ "{login: true, pool: 20, db: {host: db3}, $files}" --stages 1,100% --observe 1s
both_have app "{true 20 $defaults {db3}}"
both_have db '{db3}'
kvorum release rollback /app/
both_have app "{true 10 $defaults {db2}}"
all_current

# A restart beside an emptied key uses the cache.
for machine in "${machines[@]}"; do
	await "grep $(printf db2 | base64) $machine.cache"
	finish $machine
	[ $ended = 0 ]
	rm "$PRIVATE/$machine.log"
done
kvorum put /app/login ''
for machine in "${machines[@]}"; do launch $machine "$programs/$machine" $machine; done
both_have app "{true 10 $defaults {db2}}"
