# Two members and a witness.
cluster m1 m2
place w
launch w kvorum witness --data-dir "$PRIVATE/w" --join "${peer[m1]}" --listen-peer-urls "http://${peer[w]}"
await "grep 'ready to vote' $PRIVATE/w.log"
await "kvorum status --exit-code"
exits 'kvorum status --exit-code'
exact 'kvorum member list | cut -d, -f2,3,6 | sort'
exits 'kvorum witness --join ${peer[m1]} --spare 10m'

section "one member is down"
finish m2 KILL
await "kvorum put a 1 --command-timeout 5s"
exact 'kvorum get a'
finish w
exits ': kvorum witness after SIGTERM; exit $ended'
