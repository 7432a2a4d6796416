# Opens what make-markers.sh has stored.
. "$TESTDATA/samples/common.sh"
unpack

section "forked backups"
exits 'kvorum restore $samples/forked --data-dir $samples/restored 2>$PRIVATE/fork.log'
branches=$(grep -oE -e '--history [0-9a-f]{6,}' "$PRIVATE/fork.log" | cut -d' ' -f2 | sort -u)
[ "$(wc -w <<<"$branches")" = 2 ]
for branch in $branches; do
	section "branch $branch"
	kvorum restore "$samples/forked" --history "$branch" --data-dir "$samples/restored"
	sample_member restored
	exact 'kvorum get --prefix ""'
	finish restored
	rm -r "$samples/restored"
done

section "a forced member"
start forced --data-dir "$samples/forced" --listen-peer-urls unix://elsewhere:1 --force-new-cluster
await "! kill -0 ${pid[forced]}"
exact 'grep -o -m1 "at unix://forced:1" $PRIVATE/forced.log'
sample_member forced --force-new-cluster
exact 'kvorum member list --endpoints ${client[forced]} | grep -o "unix://[a-z]*"'
finish forced

section "the leases of a queue do not count toward a quota of one lease"
start queues --data-dir "$samples/queues" --listen-peer-urls unix://queues:1
export ETCDCTL_ENDPOINTS=${client[queues]}
await 'kvorum --user root:secret get /'
exact 'kvorum --user root:secret lease list | grep ^6b76 | sort'
exact 'for n in 1 2; do kvorum --user alice:secret lease grant 600 >/dev/null; echo $?; done'
