# Counts, times and durations, empty keys, and restore-prefix.
serve m1 --enable-v2=true
kvorum put /config/a 1

exact 'etcdctl get --prefix /config/ --count-only'
json 'etcdctl get --prefix /config/ --count-only -w json'
sleep 2 # the time of a revision is recorded up to a second later, and date rounds down
exits 'TZ=UTC0 kvorum diff /config/ --from "$(sleep 1; date "+%F %T")"'
printf 'backup:\n  interval: 3600000000000\n' >"$PRIVATE/kvorum.yaml"
exact 'kvorum config show $PRIVATE/kvorum.yaml | awk "/^backup-interval / {print \$2}"'

section "an empty key"
json 'curl -fs -X PUT ${client[m1]}/v2/keys/flag -d x'
section "the empty key again"
json 'curl -fs -X PUT ${client[m1]}/v2/keys/flag -d x'

section "nothing to restore"
before=$(revision)
exits 'kvorum restore-prefix /config/ --at $before'
section "a key to delete"
kvorum put /config/b 1
exits 'kvorum restore-prefix /config/ --at $before | grep "^Restored .* as of revision $before\.$"'
