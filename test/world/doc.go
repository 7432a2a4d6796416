// Package world runs the whole product in one process on virtual time, under random schedules of faults and operator
// actions, and checks the numbered guarantees of docs/reliability.md.
//
// # What runs
//
// Three servers, a proxy, three programs that use every part of package client, two agents that run "kvorum sync", and
// an operator who types real commands. They run in a bubble of testing/synctest, and talk through package memnet. Their
// files are in a tmpfs if the host has one. Functions replace the child processes of sync. One run in five has a fleet
// instead of the programs and agents: twenty machines that follow a folder with Follow, sync or the HTTP poll. Half of
// the runs have automatic backups, and half a TCP or HTTP/2 load balancer.
//
// A cutover moves all clients to a standby 100 ms away, by an orderly or a forced promotion, and then back.
//
// Scripts use the same keys, lock and queue through the commands, /api/v1, the v2 API and the JSON gateway, so the same
// checkers apply to them. The operator's routines, in testdata/routines.txt, cover most other commands and routes. They
// run during faults too, but must have their results only once the cluster has recovered. Each run ends with one.
//
// Each run is a child process of the test, so that a panic or a deadlock of the product is an ordinary failure.
//
// # Schedules
//
// A schedule is a setup and a list of steps. generate derives one from a seed, with a random subset of the actions.
// When a run fails, the test removes steps while the same guarantee still breaks, and prints the result. Save it in
// testdata to make it a regression test. A seed repeats the schedule, but not the order of goroutines, so a failure may
// need several attempts. Package sim replays consensus and storage exactly.
//
//	make world SEED=17 RUNS=1                                          one seed
//	KVORUM_TIER=full go test ./test/world -run TestSaved/NAME -v -log  a saved schedule, with the logs of all processes
//	KVORUM_TIER=full go test ./test/world -run TestSeeds -actions A,B  only these actions
//	KVORUM_TIER=campaign go test ./test/world -run TestRollouts -v     counts of promoted and contained releases
//
// # What virtual time cannot show
//
//   - A goroutine cannot be suspended, so a frozen process loses its network I/O, but its timers keep running.
//   - A killed server keeps the files that it had at that moment, synced or not. Packages sim and member lose power.
//   - The disk thread of the log and DNS wait in the kernel, where virtual time stops. Both are off.
//   - Computing takes no time, and writes to the network never block, so nothing is ever overloaded.
//   - There is no TLS: a handshake holds a mutex while it waits, which can stop virtual time too.
//   - The race detector is of no use, since the commands share a process, and each sets variables of gRPC and cobra.
package world
