# Functions for the scripts of package promises.
#
# A script starts in an empty directory, which is also $HOME, and finds the version under test in $PATH under all its names.
# $SOURCE is that version's source, and $PRIVATE is a directory for data and logs. $ADDRESSES are free HOST:PORT, $DEV_PORT is
# for "kvorum dev", and $NETWORK.N are loopback addresses of this script alone. A command that is not observed must succeed.
set -euE
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait' EXIT

# The observing functions take one command as a string, and record its exit code.
exits() { observe exits "$1"; } # nothing else: for text that people read, and for output that varies
json() { observe json "$1"; }   # also the names and types of the fields that it prints
exact() { observe exact "$1"; } # also the whole output

# result observes the JSON result of a client command.
result() { json "kvorum $1 -w json"; }

# request METHOD PATH [ARGUMENT...] sends a request to the first server, and observes the status and the fields of the
# response. PATH and the arguments for curl are expanded later, so that IDs stay out of the observation.
request() {
	status "$@"
	json ": $* returns; cat \$PRIVATE/body"
}

# post PATH JSON is request with a body.
post() { request POST "$1" "--data-binary '$2'"; }

# status is request for a response whose fields vary.
status() { exact "curl -s -D \$PRIVATE/headers -o \$PRIVATE/body -w %{http_code} -X $1 \"\$ETCDCTL_ENDPOINTS$2\" ${*:3}"; }

# metrics PATTERN observes the names and labels of the metrics that match.
metrics() { observe lines "curl -s \$ETCDCTL_ENDPOINTS/metrics | grep -E '^$1' | sed -E 's/=\"[^\"]*\"//g; s/ .*//'"; }

# section distinguishes the following observations from earlier ones of the same commands.
section() { heading="$1: "; }

heading= observed=0
observe() {
	local code=0 base=$PRIVATE/observed/$BASHPID-$((++observed))
	(trap - ERR; set +e; eval "$2") </dev/null >"$base.out" || code=$?
	printf '%s\n' "$1" "$heading$2" "$code" >"$base.what"
}

# together runs "exits" for each line of its input at the same time. It is for commands that wait for a timeout.
together() {
	local command running=()
	while read -r command; do
		exits "$command" &
		running+=($!)
	done
	wait "${running[@]}"
}

# wrong ends a script that has seen a wrong result.
wrong() {
	echo "wrong: $1" >&2
	exit 1
}

# await repeats a command until it succeeds.
await() {
	local deadline=$((SECONDS + 120))
	until eval "$1" >"$PRIVATE/await.log" 2>&1; do
		((SECONDS < deadline)) || { echo "timeout: $1" >&2; exit 1; }
		sleep 0.1
	done
}

# place NAME... assigns ${client[NAME]} and ${peer[NAME]}. Commands connect to the first name that was placed.
declare -A client peer pid
read -ra unused <<<"$ADDRESSES"
place() {
	local name
	for name; do
		[[ -v client[$name] ]] && continue
		client[$name]=${unused[0]} peer[$name]=${unused[1]} unused=("${unused[@]:2}")
		export ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS:-${client[$name]}}
	done
}
export ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s # for a busy machine
export KVORUM_BCRYPT_COST=4

# launch NAME COMMAND... runs a process in the background, with its output in $PRIVATE/NAME.log.
launch() {
	"${@:2}" >>"$PRIVATE/$1.log" 2>&1 &
	pid[$1]=$!
}

# finish NAME [SIGNAL] ends that process. Its exit code is then in $ended.
finish() {
	ended=0
	kill "-${2:-TERM}" "${pid[$1]}" 2>/dev/null || true
	wait "${pid[$1]}" || ended=$?
}

# listen NAME FLAG... starts a server at the addresses of NAME. Its name and data directory are the defaults.
listen() {
	place "$1"
	launch "$1" kvorum server --listen-client-urls "http://${client[$1]}" --advertise-client-urls "http://${client[$1]}" \
		--listen-peer-urls "http://${peer[$1]}" "${@:2}"
}

# start NAME FLAG... starts a member of that name with its data in $PRIVATE/NAME.
start() { listen "$1" --name "$1" --data-dir "$PRIVATE/$1" "${@:2}"; }

# ready NAME... waits until servers serve linearizable reads and have published their addresses.
ready() {
	local name
	for name; do
		await "curl -fs ${client[$name]}/v3/cluster/member/list -d '{\"linearizable\":true}' | grep -F ${client[$name]}"
	done
}

serve() {
	start "$@"
	ready "$1"
}

# newest_format NAME waits until the only member of a new cluster has raised its state format.
newest_format() { await "grep 'committed the history ID' $PRIVATE/$1.log"; }

# cluster NAME... starts a cluster.
cluster() {
	local name
	place "$@"
	initial=$(for name; do printf '%s,' "$name=http://${peer[$name]}"; done)
	for name; do start "$name" --initial-cluster "${initial%,}"; done
	ready "$@"
	await "kvorum status --exit-code"
}

# id NAME prints the ID of a member, also of one that has not started.
id() { kvorum member list | grep -F "${peer[$1]}" | cut -d, -f1; }

# revision prints the current revision.
revision() { kvorum get revision -w fields | sed -n 's/^"Revision" : //p'; }
