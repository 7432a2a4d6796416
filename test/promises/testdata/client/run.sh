# Runs main.go on two machines: as the last release builds it, and as this source does. It prints "SUBJECT: VALUE".
machines=(released rebuilt)

# start_machines waits until both programs report on both of their folders.
start_machines() {
	local machine
	for machine in "${machines[@]}"; do launch $machine $machine $machine; done
	all_current
}

all_current() { await 'kvorum machines | grep -c " current " | grep -x 4'; }

# both_have SUBJECT VALUE waits until that is the last value that each program has printed.
both_have() {
	local machine
	for machine in "${machines[@]}"; do await "grep '^$1: ' $PRIVATE/$machine.log | tail -1 | grep -Fx '$1: $2'"; done
}

# release FOLDER YAML FLAG...
release() { kvorum apply - "$1" --format yaml --prune --message change "${@:3}" <<<"$2"; }

# both_reject FOLDER YAML ERROR tries a candidate on each machine.
both_reject() {
	local machine
	for machine in "${machines[@]}"; do
		if release "$1" "$2" --stages tag=$machine --observe 1s --show-values >"$PRIVATE/rollout.log" 2>&1; then
			echo "$machine has accepted $2" >&2
			exit 1
		fi
		grep "^$machine .*$3" "$PRIVATE/rollout.log"
		all_current
	done
}

serve m1
newest_format m1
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
for machine in "${machines[@]}"; do launch $machine $machine $machine; done
both_have app "{true 10 $defaults {db2}}"
