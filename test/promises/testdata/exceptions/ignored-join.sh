# A new member with ETCD_JOIN bootstraps an empty cluster of its own.
# wrong in: 0.2.0
serve m1
kvorum put a 1
ETCD_JOIN=${client[m1]} serve m2
await "kvorum get a --endpoints ${client[m2]}"
kvorum get a --must-exist --endpoints "${client[m2]}" || wrong "the member is in another cluster"
