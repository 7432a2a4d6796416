# Keys, leases and directories on a healthy member.
serve m1 --enable-v2=true

result 'put a 1'
result 'put a 2 --prev-kv'
exits 'kvorum put b 1 -w fields'
exits 'etcdctl put b 1 -w fields'
result 'get a'
result 'get --prefix "" --keys-only'
result 'get a --print-value-only'
result 'get missing'
result 'get missing --must-exist'
result 'get a --rev 99'
exact 'kvorum get a c'
exact 'kvorum get a --rev 2'
exact 'kvorum get a --hex'
exact 'kvorum get --prefix "" --count-only'
exits 'etcdctl get --prefix "" --count-only -w fields'
exact 'echo piped | kvorum put c && kvorum get c'
result 'put d <<<piped'
result 'del b --prev-kv'
kvorum put e 1
exits 'etcdctl del e --prev-kv'
result 'version'
result 'del missing'
result 'unknown'
result 'put a'
result 'put a --unknown'
await "kvorum diff a --from 2 | grep '^+++ .*, '" # the time of a revision is stored up to a second after it
result 'history a'
result 'diff a b'
exits 'kvorum diff a --from 2'
result 'txn <<<$'"'\\n\\n'"
exact "printf 'value(\"a\") = \"2\"\\n\\nput t yes\\n\\nput t no\\n\\n' | kvorum txn && kvorum get t"

launch watch kvorum watch a --rev 3
await "grep -x 2 $PRIVATE/watch.log"
finish watch INT
exact ': kvorum watch a --rev 3; head -3 $PRIVATE/watch.log; exit $ended'

result 'lease grant 1000'
result 'lease list'
result 'lease timetolive 1234'
result 'lease revoke 1234'
lease=$(kvorum lease grant 1000 | cut -d' ' -f2)
exits 'kvorum put leased 1 --lease $lease'
result 'lease timetolive $lease --keys'
result 'lease keep-alive $lease --once'
exits 'kvorum lease revoke $lease'

result 'compaction 2'
result 'ls /'
result 'mk /dir/file 1'
result 'tree /'
result 'rm /dir/file'

section undo
kvorum put /config/a 1
before=$(revision)
kvorum put /config/a 2
exits 'set -o pipefail; kvorum restore-prefix /config/ --at $before --dry-run | cut -d, -f1' # without times
exits 'kvorum restore-prefix /config/ --at $before'
exact 'kvorum get /config/a'
exits 'kvorum restore-prefix /config/'

section v2
url=${client[m1]}/v2/keys
json 'curl -fs -X PUT $url/message -d value=hello'
json 'curl -fs $url/message'
json 'curl -s $url/missing'
json 'curl -fs -X DELETE $url/message'
