# Writes that are repeated with an idempotency key.
serve m1
newest_format m1

swap=(PUT '/api/v1/kv?key=/owner' "-H 'If-None-Match: *' -H 'Idempotency-Key: swap'")
job=(POST /api/v1/queues/mail "-H 'Idempotency-Key: job' -d text")
for attempt in first second; do
	section "the $attempt attempt"
	request "${swap[@]}" -d ann
	status "${job[@]}"
	exact 'cat $PRIVATE/body'
done
section "another request with the same key"
status "${swap[@]}" -d bob

# Members of different versions must derive the same marker from a job, or they reject each other's repetitions.
exact 'kvorum get /kvorum/queues/mail/ids/ --print-value-only'
