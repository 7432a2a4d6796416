# Functions for the scripts of TestClients. Each program takes the name of its machine, and prints "SUBJECT: VALUE".
programs=$(dirname "$(readlink "$PRIVATE/bin/kvorum")")
machines=(released rebuilt)

# start_machines waits until both programs report on both of their folders.
start_machines() {
	local machine
	for machine in "${machines[@]}"; do launch $machine "$programs/$machine" $machine; done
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
		if release "$1" "$2" --stages tag=$machine --observe 1s >"$PRIVATE/rollout.log" 2>&1; then
			echo "$machine has accepted $2" >&2
			exit 1
		fi
		grep "^$machine .*$3" "$PRIVATE/rollout.log"
		all_current
	done
}

serve m1
await 'kvorum quota set /unused/ --keys 1'
