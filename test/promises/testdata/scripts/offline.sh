# Commands that need no server.
place m1
exact 'etcdctl version'
exact 'etcd --version | head -1'
exact 'kvorum version | cut -d: -f1'
exact 'kvorum server --version | cut -d: -f1'
exits 'kvorum server --unknown'
exits 'kvorum options'
exits 'kvorum completion bash'
exits 'kvorum completion unknown'
exact 'kvorum man $PRIVATE/man >/dev/null && ls $PRIVATE/man | grep -x kvorum-server.1'
exits 'kvorum config schema'
json 'kvorum config show -w json'
exits 'kvorum config check --name m1'
exits 'kvorum config check --heartbeat-interval fast'
printf 'name: m1\nbackup:\n  interval: 2h\n' >kvorum.yaml
exact 'kvorum config show kvorum.yaml | awk "/^(name|backup-interval) / {print \$2}"'

exits 'kvorum cert authority'
exits 'kvorum cert authority --dir .' # never replaces one
mkdir certificates
exits 'kvorum cert client alice --authority-file authority.pem --dir certificates'

mkdir "$PRIVATE/etcd"
tar -xzf "$TESTDATA/../../../internal/server/etcdimport/testdata/etcd35.tar.gz" -C "$PRIVATE/etcd"
truncate -s 16801792 "$PRIVATE/etcd/member/snap/db" # the archive omits the zeros at the end of files
truncate -s 64000000 "$PRIVATE"/etcd/member/wal/*.wal
exits 'kvorum import $PRIVATE/etcd --data-dir imported'
exits 'kvorum import $PRIVATE/etcd'
exits 'kvorum import $PRIVATE/missing --data-dir other'
