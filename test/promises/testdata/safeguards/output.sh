# Commands print JSON only on request, and keep secrets out of logs.
place m1
serve m1 --listen-peer-urls "https://${peer[m1]}"

# A variable for etcdctl does not change the output of other commands.
await 'kvorum user add root:secret'
kvorum put /c/a 1
mkdir backups
kvorum snapshot save s.db
for command in "reset-root-password --data-dir $PRIVATE/m1" 'export /c/ out.yaml' 'apply out.yaml /c/' 'backup now backups' \
	'backup list backups' 'hashkv s.db'; do
	output=$(ETCDCTL_WRITE_OUT=json kvorum $command)
	[[ $output != *'{"'* ]] || wrong "$command has printed JSON"
done

# The flag and the variable select JSON.
for command in defrag version; do
	[[ "$(kvorum $command -w json)" == '{'* ]] || wrong "$command ignored -w json"
done
[[ "$(KVORUM_WRITE_OUT=json kvorum version)" == '{'* ]] || wrong "the variable was ignored"

# A secret in a JSON result is not repeated on standard error.
for command in join-token reset-root-password; do
	secret=$(kvorum $command --data-dir "$PRIVATE/m1" -w json 2>errors | sed -En 's/.*"(token|password)":"([^"]*)".*/\2/p')
	[ -n "$secret" ]
	if grep -F -e "$secret" errors; then wrong "$command has logged its secret"; fi
done
