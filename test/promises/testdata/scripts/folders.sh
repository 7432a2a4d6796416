# Folders of keys as documents and files, and the client of the v2 API.
serve m1 --enable-v2=true
kvorum put /config/colour blue
kvorum put /config/db/port 5432

exact 'kvorum export /config/ --no-revision'
exact 'kvorum export /config/ --no-revision --format json'
exact 'kvorum export /config/ --no-revision --format env'
exits 'kvorum export /config/ config.yaml'
exits 'kvorum export /config/ config'
exits 'kvorum sync /config/ synced --once'
exact 'cat synced/colour synced/db/port'
sed -i s/blue/green/ config.yaml
exits 'kvorum apply config.yaml /config/ --dry-run --exit-code'
exits 'kvorum apply config.yaml /config/'
exits 'kvorum apply config /config/'
exits 'kvorum apply config.yaml "" --prune'
exits 'kvorum cp /config/ /copy/'
exits 'kvorum mv /copy/ /moved/'
exact 'kvorum get --prefix /'

section undo
before=$(revision)
exits 'kvorum restore-prefix /config/ --at $before'
kvorum put /config/new 1
exits 'kvorum restore-prefix /config/ --at $before --yes'

section v2
exact 'ETCDCTL_API=2 etcdctl --endpoints http://${client[m1]} set /v2/a 1'
exact 'ETCDCTL_API=2 etcdctl --endpoints http://${client[m1]} ls --recursive --sort /v2'
exact 'ETCDCTL_API=2 etcdctl --endpoints http://${client[m1]} get /v2/missing'
