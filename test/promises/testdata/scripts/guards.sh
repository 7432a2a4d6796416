# What kvorum rejects or ignores to prevent accidents.
serve m1 --enable-v2=true
exact 'kvorum put /a 1'
exits 'timeout 60 kvorum make-mirror ${client[m1]}'
exact 'curl -s -X PUT ${client[m1]}/v2/keys/a -d x | grep -o "errorCode.:[0-9]*"; kvorum get /a'
exact 'curl -s -X PUT ${client[m1]}/v2/keys/b -d Value=x | grep -o "errorCode.:[0-9]*"; kvorum get /b'
exits 'TZ=Europe/Berln kvorum diff / --from "$(date "+%F %T")"'
printf 'backup:\n  interval: 3600\n' >"$PRIVATE/kvorum.yaml"
exits 'kvorum config check $PRIVATE/kvorum.yaml'
exact 'kvorum lock job -- sh -c "kvorum del \$ETCD_LOCK_KEY >/dev/null; exec sleep 60"'

section "a password with a byte order mark"
printf '\357\273\277secret\n' | kvorum user add root --interactive=false
kvorum user grant-role root root
kvorum auth enable
exact 'kvorum --user root:secret get /a'
exact 'printf "\357\273\277secret\n" | kvorum --user root get /a'
