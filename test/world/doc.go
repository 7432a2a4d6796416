// Package world runs the whole product in one process on virtual time, under random schedules of faults and operator
// actions, and checks the numbered guarantees of docs/guides/reliability.md.
//
// # What runs
//
// Three servers, a proxy, three programs that use every part of package client, two agents that run "kvorum sync", and
// an operator who types real commands. They run in a bubble of testing/synctest, and talk through package memnet. Their
// files are in a tmpfs if the host has one. Functions replace the child processes of sync. One run in seven has a fleet
// instead of the programs and agents: twenty machines that follow a folder with Follow, sync or the HTTP poll. Half of
// the runs have automatic backups, and half a TCP or HTTP/2 load balancer. In a fifth, members and their direct clients
// use TLS with certificates of half a minute. In another fifth, clients list an address at which a foreign cluster may start.
// In half of the runs, the programs carry their calls on call streams, and in the others they make unary calls.
//
// Most runs lower some limits of package simhook to a few events, keys or bytes, so that small data overflows queues, and is
// read, sent and written in pieces. Others let a few clients count as a large fleet, or wait for admission slots. The same package
// delays the loops of a member that is frozen or slow.
//
// A cutover moves all clients to a standby 100 ms away, or 20 ms in planned work, by an orderly or a forced promotion, and then back.
//
// Requests for keys, transactions, leases, compactions and watches are generated, and package model checks each response
// and event, including the refusals of permissions. The programs send them through package client. Short-lived visitors of
// both teams also use etcd's client, the JSON gateway, /api/v1 and the v2 API, at each member and at the proxy. Releases
// and edits of the folder are generated too, and each machine must end up with exactly its keys. The seed draws the stages,
// approvals, tolerance and retries of each release, and how its services start or fail. pipeline.expect computes the outcome.
// In half of the runs, a second pipeline writes an outer folder or the root between the bursts.
//
// Other programs renew their leases late, irregularly or one after the other. None may end early, or over a second late.
//
// One more program, the idler, waits throughout the run for a key, a folder, a service and a queue that change only at the end.
//
// Scripts use the same keys, lock and queue through the commands, /api/v1, the v2 API and the JSON gateway, so the same
// checkers apply to them. The operator's routines, in testdata/routines.txt, cover most other commands and routes. They
// run during faults too, but must have their results only a minute later, so one that fails is repeated at the end.
//
// Each run is a child process of the test, so that a panic or a deadlock of the product is an ordinary failure.
//
// # Schedules
//
// A schedule is a setup and bursts of steps. generate derives one from a seed, with random subsets of the actions and of
// the workloads. A target may be a role, such as the leader, the holder of the lock or the canary, which is resolved when
// the step begins. A step that needs a rollout starts one, and one that needs a spare member waits for it. The next burst
// begins when the checks of the last one have passed, because idle time costs as much CPU time as any other. Each run ends
// with a scene, which is a burst of steps that fit together, such as a compaction while the holder of the lock is cut off.
//
// When a run fails, the test removes steps while the same guarantee still breaks, and prints the result. Save it in
// testdata to make it a regression test. A seed repeats the schedule, but not the order of goroutines, so a failure may
// need several attempts. "make world" therefore keeps the log of each failed run in bin/_artifacts.
// Package sim replays consensus and storage exactly.
//
//	make world SEED=17 RUNS=1                                                        one seed
//	KVORUM_TIER=full go test -tags process ./test/world -run TestSaved/NAME -v -log  a saved schedule, with the logs of all processes
//	KVORUM_TIER=full go test -tags process ./test/world -run TestSeeds -actions A,B  only these actions
//	KVORUM_TIER=campaign go test -tags process ./test/world -run TestRollouts -v     counts of promoted and contained releases
//
// With -duration, TestSeeds starts runs until that time has passed. With -v, it reports the steps that took effect, the
// operations that were checked, the attempts of jobs, how often each limit was exceeded, and how often each exemption applied.
// It fails if an action never took effect in twenty steps, or if 500 runs have missed an action or a limit.
//
// # Planned work
//
// A third of the runs check G13. They have only planned work, one step at a time, and half of their steps meet a good rollout. No step
// counts as a fault, so no machine is excused; the report counts the exemptions that remain. Four tenants keep a queue and a
// lock busy: two with package client, one over HTTP and one with the commands. Each call must succeed within two seconds of the longest
// time that it has taken before the first step. Their jobs have one attempt, and each must run once and in time. No client is
// behind an HTTP/2 balancer, which G13 does not cover.
//
// The members keep their version, so an upgrade is a rolling restart here. Half of the random runs begin in the data format of the last
// release, and half of those raise it when the first member restarts.
//
// During planned work and single faults, etcd's client also keeps streams that require a leader, and the ended ones are counted.
//
// # Recovery and leaks
//
// A fault excuses the machine that it strikes, and the clients behind it. All other clients are checked while it lasts,
// unless two members have failed, or the action stops the whole cluster. They have a minute from the start or end of any
// fault. If the fault is the only step of its burst, probes also hold a client and the proxy to the manual's seconds.
//
// A job may lose attempts only to the faults that it meets, and at most three to a machine that stops, freezes or is cut off.
//
// At the end, the load stops. Leases, the keys of recipes, and the goroutines and connections of each running client must
// then return exactly to their numbers before the first step, and no process may keep a connection that its peer has
// closed. Each watcher at a server needs a goroutine that waits for it. The clients then stop too, and the goroutines,
// connections and watchers of each server must not exceed those that one in its role had before it had clients. Bounded pools,
// such as idle workers, are left out. Schedules that are not Strict, such as those of CI, leave a small margin for goroutines
// and connections. The network counts the packets of each client, which are limited while it is idle and while it fails.
//
// # What virtual time cannot show
//
//   - A goroutine cannot be suspended, so a frozen process loses its network I/O, but most of its timers keep running.
//     A frozen member also stops its ticks, its applies and the timers of its leader's tasks.
//   - A killed server keeps the files that it had at that moment, synced or not. Packages sim and member lose power.
//   - The disk thread of the log and DNS wait in the kernel, where virtual time stops. Both are off.
//   - Computing takes no time, and writes to the network never block, so only the action "overload" builds up a queue.
//   - gRPC holds the mutex of a stream while it waits for a connection to retry it on. A concurrent Send stops virtual time,
//     which ends a run, rarely, with a standstill in clientStream.withRetry. Such a run starts over once.
//   - The race detector is of no use, since the commands share a process, and each sets variables of gRPC and cobra.
package world
