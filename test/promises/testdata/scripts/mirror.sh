# Two servers with the same name and advertised peer URL have the same cluster ID, and are different stores.
place source destination
for name in source destination; do
	serve $name --name m1 --initial-advertise-peer-urls "http://${peer[source]}"
done
kvorum put a 1
launch mirror etcdctl make-mirror "${client[destination]}"
await "kvorum get a --must-exist --endpoints ${client[destination]} || ! kill -0 ${pid[mirror]}"
exact ': etcdctl make-mirror; kvorum get a --endpoints ${client[destination]}'
