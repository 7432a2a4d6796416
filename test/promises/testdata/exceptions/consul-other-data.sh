# Consul's routes report existing keys as missing.
# wrong in: 0.4.0
serve m1
kvorum put a 1
status() { curl -s -o /dev/null -w '%{http_code}' "${client[m1]}/v1/$1"; }
[ "$(status kv/a)" != 404 ] || wrong "a key was reported as missing"
