# Commands on folders lose no value.
serve m1 --enable-v2=true
newest_format m1

# An empty mapping neither empties a value nor replaces a v2 directory.
kvorum put /c/tls on
kvorum put /c/auth/user ann
printf 'a: 1\ntls: {}\nauth: {}\n' | kvorum apply /c/
[ "$(kvorum get /c/tls --print-value-only)" = on ] || wrong "the value was emptied"
curl -s "${client[m1]}/v2/keys/c/auth" | grep -F '"dir":true' || wrong "the directory became a file"

# A shell that reads an .env export runs no stored value as a command.
kvorum del --prefix /c/
kvorum put /c/random 'a[$(touch ran)]'
if kvorum export /c/ c.env; then bash -c '. ./c.env' || true; fi
[ ! -e ran ] || wrong "the value was run"

# The comment of an .env line is not part of the value.
kvorum del --prefix /c/
printf 'A= # none\nB=5\t# seconds\n' >c.env
kvorum apply c.env /c/
[ "$(kvorum get /c/A --print-value-only)$(kvorum get /c/B --print-value-only)" = 5 ] || wrong "a comment was stored"

# A misplaced line in an export deletes no key.
kvorum del --prefix /c/
kvorum put /c/colour blue
kvorum export /c/ c.yaml
echo 'size: 3' >>c.yaml
kvorum apply c.yaml /c/ --prune || true
[ "$(kvorum get /c/colour --print-value-only)" = blue ] || wrong "the key was deleted"

# An unquoted password that looks like a YAML tag or anchor is stored whole, or rejected.
for password in '!Winter2026' '&Winter2026' '!secret db'; do
	kvorum put /c/password old
	echo "password: $password" | kvorum apply /c/ || continue
	[ "$(kvorum get /c/password --print-value-only)" = "$password" ] || wrong "$password was stored as other text"
done

# apply, mv and restore-prefix write keys with a TTL, but --prune spares them.
kvorum del --prefix /c/
expiring() { curl -fs -X PUT "${client[m1]}/v2/keys$1" -d value=1 -d ttl=600; }
value() { kvorum get "$1" --print-value-only; }

expiring /c/a
expiring /c/owned
echo 'a: 2' | kvorum apply /c/ --prune
[ "$(value /c/a)$(value /c/owned)" = 21 ] || wrong "apply skipped a key of the document, or deleted a program's key"

expiring /from/t
kvorum put /from/a 1
kvorum mv /from/ /to/
[ "$(value /to/t)" = 1 ] || wrong "mv left a key behind"

expiring /r/t
before=$(revision)
kvorum del /r/t
kvorum restore-prefix /r/ --at "$before"
[ "$(value /r/t)" = 1 ] || wrong "restore-prefix did not restore a key"

# Pruning the root folder keeps waiting jobs.
kvorum enqueue mail waiting
echo 'shop/pool: 1' | kvorum apply / --prune
[ "$(kvorum work mail --drain -- cat)" = waiting ] || wrong "the job was deleted"

# After a release of a subfolder, the outer folder's file can still edit it.
kvorum del --prefix /c/
kvorum apply - /c/ --message first <<<'db: {host: db1}'
kvorum apply - /c/db/ --message hotfix <<<'host: db2'
kvorum apply - /c/ --message merge <<<'db: {host: db3}'
[ "$(kvorum get /c/db/host --print-value-only)" = db3 ] || wrong "the edit was skipped"
