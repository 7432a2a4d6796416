# The responses of the HTTP API for keys and folders.
serve m1
kvorum put /a/b 1
kvorum put /a/b 2
kvorum put /a/dir/c 1
kvorum put /a/gone 1
kvorum del /a/gone
kvorum put /a/last 1
await "kvorum diff /a/last --from 2 | grep '^+++ .*, '" # the time of a revision is stored up to a second after it

request GET '/api/v1/ls?prefix=/a/'
request GET '/api/v1/keys?prefix=/a/'
request GET '/api/v1/search?prefix=/a/&text=2'
request GET '/api/v1/history?key=/a/b'
request GET '/api/v1/deleted?prefix=/a/'
request GET '/api/v1/diff?prefix=/a/&from=2'
request GET '/api/v1/revision?of=3'
request GET /api/v1/session
post /api/v1/document '{"text":"colour: blue"}'
post /api/v1/syntax '{"key":"YS5qc29u","value":"ew=="}'
post /api/v1/plan '{"operation":"move","prefix":"L2Ev","to":"L2Iv"}'
post /api/v1/export '{"prefix":"L2Ev"}'
