# The file of an outer folder does not undo the release of a subfolder.
serve m1
newest_format m1
echo '{pool: 10, db: {host: db1}}' | kvorum apply - /c/ --format yaml --message first
echo '{host: db2, port: 5432}' | kvorum apply - /c/db/ --format yaml --message hotfix
for pool in 20 30; do
	section "pool $pool"
	echo "{pool: $pool, db: {host: db1}}" >config.yaml
	exits 'kvorum apply config.yaml /c/ --prune --message merge'
	exits 'kvorum apply config.yaml /c/ --prune --message merge --dry-run --exit-code'
	exact 'kvorum get /c/ --prefix'
done
section rollback
exits 'kvorum release rollback /c/ 1'
exact 'kvorum get /c/ --prefix'
