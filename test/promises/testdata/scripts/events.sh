# The events of a cluster. The leader records them once a second.
serve m1
place m2
await "kvorum events | grep 'm1 is the leader'"
await "kvorum member add m2 --learner --peer-urls http://${peer[m2]}"
start m2 --initial-cluster "m1=http://${peer[m1]},m2=http://${peer[m2]}" --initial-cluster-state existing
await "kvorum events | grep m2"

result 'events'
