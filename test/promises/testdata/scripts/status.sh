# "status --exit-code" fails whenever the command itself finds a member unreachable.
cluster m1 m2 m3
place m4
status='kvorum status --exit-code --command-timeout 15s --dial-timeout 2s'

section "a learner has not started"
await "kvorum member add m4 --learner --peer-urls http://${peer[m4]}"
exits "$status"
kvorum member remove "$(id m4)"

section "a member has just stopped"
await "$status"
finish m3
exits "$status"

section "a client port refuses connections"
start m3 --advertise-client-urls "http://${client[m4]}"
await "kvorum member list | grep -F ${client[m4]}"
exits "$status"
