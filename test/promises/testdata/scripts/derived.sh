# Values that members derive from a request. Its repetition may reach a member of another version, which must derive the same.
serve m1
newest_format m1

section "the version of a poll, and the lease of its process"
kvorum put /c/pool 10
status POST '/api/v1/folder?prefix=/c/&machine=web1&process=first&wait=0'
exact 'grep -o "\"version\": *\"[^\"]*" $PRIVATE/body | cut -d. -f2-'
exact 'kvorum lease list | grep -c ^4d317b146c91' # the rest of the ID is random

section "the lease of a key that expires"
status PUT '/api/v1/kv?key=/session&ttl=3600' "-H 'Idempotency-Key: session'" -d ann
exact 'kvorum get /session -w fields | grep Lease'
exact 'kvorum put /session bob --ttl 1h'
exact 'kvorum lease list | grep -c ^6b7700'
