# Quotas, suspensions, revocations and the other tasks of an administrator.
serve m1
await 'kvorum quota set /shop/ --keys 1'

exits 'kvorum quota set /shop/ --bytes 1GiB'
kvorum put /shop/a 1
exits 'kvorum put /shop/b 1'
kvorum user add alice:secret
exits 'kvorum quota set --for-user alice --leases 10 --watchers 10'
exits 'kvorum user suspend alice'
json 'kvorum quota list -w json'
exits 'kvorum quota list'
request GET /api/v1/quotas
exits 'kvorum user resume alice'
exits 'kvorum quota delete /shop/'
exits 'kvorum quota delete --for-user alice'
request PUT '/api/v1/quotas/prefix?prefix=/shop/&keys=5'
request DELETE '/api/v1/quotas/prefix?prefix=/shop/'
request PUT '/api/v1/quotas/user?user=alice&leases=5'
request DELETE '/api/v1/quotas/user?user=alice'
request PUT '/api/v1/suspensions?user=alice'
request DELETE '/api/v1/suspensions?user=alice'
exits 'kvorum top --once'
exits 'kvorum top -w json'
status GET /api/v1/top

exits 'kvorum cert revoke 5B1F09C2D47E'
json 'kvorum cert revoked -w json'
request GET /api/v1/revocations
exits 'kvorum cert revoke --undo 5B1F09C2D47E'
post /api/v1/revocations '{"serial":"5B1F"}'
request DELETE /api/v1/revocations/5B1F
post /api/v1/token-keys/retire '{}'
post /api/v1/token-keys/drop '{}'
exits 'kvorum scrub'
status GET /api/v1/scrub
status POST /api/v1/scrub

section authentication
kvorum user add root:secret
kvorum user grant-role root root
kvorum auth enable
exits 'kvorum auth rotate --grace 0 --user root:secret'
exits 'kvorum --user alice:secret quota set /shop/ --keys 1'
exits 'kvorum reset-root-password --data-dir $PRIVATE/m1 >$PRIVATE/password'
exact 'kvorum --user "root:$(cat $PRIVATE/password)" get /shop/a'
