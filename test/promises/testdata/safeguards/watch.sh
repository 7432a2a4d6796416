# After a restore, "watch" fails instead of missing changes.
serve m1
newest_format m1
kvorum snapshot save s.db
launch watch kvorum watch a --rev 1
for n in 1 2 3 4; do kvorum put a before-$n; done
await "grep before-4 $PRIVATE/watch.log"
# A watch that reaches a server without a leader is canceled, so it must not see the shutdown or the start.
kill -STOP "${pid[watch]}"
finish m1 KILL
kvorum snapshot restore s.db --data-dir restored --name m1 --bump-revision 0 \
	--initial-cluster "m1=http://${peer[m1]}" --initial-advertise-peer-urls "http://${peer[m1]}"
serve m1 --data-dir restored
kill -CONT "${pid[watch]}"
kvorum put a missed
await "! kill -0 ${pid[watch]} || { kvorum put a later && grep later $PRIVATE/watch.log; }"
grep missed "$PRIVATE/watch.log" && exit 0
# "watch" looks for a restore every two seconds, and may print later changes until then.
deadline=$((SECONDS + 15))
await "! kill -0 ${pid[watch]} || ((SECONDS > $deadline))"
! kill -0 "${pid[watch]}" 2>/dev/null || wrong "a change was missed without an error"
