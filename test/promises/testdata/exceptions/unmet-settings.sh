# A new server ignores what it cannot do: it stores backups for a bucket on its own disk, and a proxy accepts writes.
# wrong in: 0.4.0
rejects() {
	start "$@"
	await "! kill -0 ${pid[$1]} || curl -fs ${client[$1]}/health"
	[ ! -e "$PRIVATE/$1/identity.json" ] || wrong "a new member has started with $2"
}
rejects m1 --backup-to=gs://bucket/prod
rejects m2 --proxy=on
