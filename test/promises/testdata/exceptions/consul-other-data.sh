# Consul's routes return the local instances for another datacenter, and report existing keys as missing.
# wrong in: 0.4.0
serve m1
curl -fs -X PUT "${client[m1]}/api/v1/services/web/n1" -d addr=10.0.0.1:80 -d ttl=600
kvorum put a 1
status() { curl -s -o /dev/null -w '%{http_code}' "${client[m1]}/v1/$1"; }
[ "$(status 'health/service/web?dc=dc2')" != 200 ] || wrong "the instances of dc1 were returned for dc2"
[ "$(status kv/a)" != 404 ] || wrong "a key was reported as missing"
