# register gives traffic to an instance whose check is redirected to a page that fails.
# wrong in: 0.4.0
serve m1
# The member redirects this path to /missing.
launch register kvorum register web 10.0.0.1:80 --id a --check "http://${client[m1]}/a/../missing"
await "kvorum services web | grep -E 'passing|status 404'"
kvorum services web >listed
finish register
grep -q failing listed || wrong "the instance is passing"
