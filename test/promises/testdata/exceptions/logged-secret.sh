# With -w json, commands also print their secret on standard error, which is often a log.
# wrong in: 0.7.0
place m1
serve m1 --listen-peer-urls "https://${peer[m1]}"
await 'kvorum user add root:secret'
for command in join-token reset-root-password; do
	secret=$(kvorum $command --data-dir "$PRIVATE/m1" -w json 2>errors | sed -En 's/.*"(token|password)":"([^"]*)".*/\2/p')
	[ -n "$secret" ]
	if grep -F -e "$secret" errors; then wrong "$command has logged its secret"; fi
done
