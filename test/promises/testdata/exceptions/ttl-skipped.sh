# apply, mv and restore-prefix skip keys with a TTL, and report success.
# wrong in: 0.4.0
serve m1 --enable-v2=true
expiring() { curl -fs -X PUT "${client[m1]}/v2/keys$1" -d value=1 -d ttl=600; }
value() { kvorum get "$1" --print-value-only; }

expiring /c/a
expiring /c/pruned
echo 'a: 2' | kvorum apply /c/ --prune
[ "$(value /c/a)$(value /c/pruned)" = 2 ] || wrong "apply left the folder different from the document"

expiring /from/t
kvorum put /from/a 1
kvorum mv /from/ /to/
[ "$(value /to/t)" = 1 ] || wrong "mv left a key behind"

expiring /r/t
before=$(revision)
kvorum del /r/t
kvorum restore-prefix /r/ --at "$before"
[ "$(value /r/t)" = 1 ] || wrong "restore-prefix did not restore a key"
