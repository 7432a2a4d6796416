# A variable for etcdctl changes the output of other commands, so a script of 0.6.0 stores JSON as the password of root.
# wrong in: 0.7.0
serve m1
await 'kvorum user add root:secret'
kvorum put /c/a 1
mkdir backups
kvorum snapshot save s.db
for command in "reset-root-password --data-dir $PRIVATE/m1" 'export /c/ out.yaml' 'apply out.yaml /c/' 'backup now backups' \
	'backup list backups' 'hashkv s.db'; do
	output=$(ETCDCTL_WRITE_OUT=json kvorum $command)
	[[ $output != *'{"'* ]] || wrong "$command has printed JSON"
done
