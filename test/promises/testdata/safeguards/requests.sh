# Unusual requests give no wrong result.
serve m1 --enable-v2=true
newest_format m1

# A v2 PUT with JSON, or with a form without a known field, keeps the value.
for body in '{"value":"new"}' Value=new new; do
	kvorum put /a old
	curl -s -X PUT "${client[m1]}/v2/keys/a" -d "$body"
	[ "$(kvorum get /a --print-value-only)" ] || wrong "the body $body emptied the key"
done

# A program that is not a browser may use any host name.
curl -fs -H 'Host: store.example.org' "${client[m1]}/health" || wrong "a health check is rejected"

# An instance fails if its check is redirected to a page that fails. The member redirects this path to /missing.
launch register kvorum register web 10.0.0.1:80 --id a --check "http://${client[m1]}/a/../missing"
await "kvorum services web | grep -E 'passing|status 404'"
kvorum services web >listed
finish register
grep -q failing listed || wrong "the instance is passing"

# Finished jobs with idempotency keys do not fill the quota of their queue.
kvorum quota set /kvorum/queues/mail/ --keys 8
for job in $(seq 10); do
	curl -fs "$ETCDCTL_ENDPOINTS/api/v1/queues/mail" -H "Idempotency-Key: job-$job" -d text || wrong "the empty queue rejects job $job"
	kvorum work mail --drain true
done

# Version 0.1.0 stored the byte order mark of a password file as part of the password, which must still log in.
printf '\357\273\277secret\n' >password
kvorum user add "root:$(cat password)"
kvorum user grant-role root root
kvorum auth enable
kvorum --user root get /a <password
! printf '\357\273\277wrong\n' | kvorum --user root get /a || wrong "another password was accepted"
