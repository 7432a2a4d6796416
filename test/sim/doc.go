// Package sim simulates clusters in one goroutine and injects faults. The clock,
// the network, the disks and all random decisions are simulated. They depend only
// on a seed, so each run can be repeated exactly. The code under test is real:
// replica with its log and wal, state, watch, and the leader's leases. There are
// no sockets and no api.
//
//	world_test.go    clock, events, trace, and the parameters of a run
//	member_test.go   a member: process, log, table
//	disk_test.go     the disk of a member, and what a crash leaves of it
//	network_test.go  messages and snapshots
//	connection_test.go  who can open connections to whom
//	client_test.go   clients and their operations
//	lease_test.go    leaders that expire leases, and the checks of their time
//	watch_test.go    clients that watch, and the checks of their events
//	users_test.go    users, roles and permissions: their changes, and the model's rules
//	spare_test.go    leaders that replace lost members by themselves
//	leadership_test.go  preferred leaders, slow disks, leaders that cannot commit, fairness
//	reads_test.go    linearizable reads at members that have missed an election
//	witness_test.go  clusters with a witness
//	nemesis_test.go  faults
//	ambush_test.go   faults that wait for a message: crashes after a send, stalls in an election
//	restart_test.go  requests to members that start, and the checks of what they serve
//	identity_test.go  histories and runs: which members connect, and which must stop
//	accident_test.go  emptied, rolled-back and cloned disks, and second bootstraps
//	matrix_test.go   the same accidents on one voter, a majority and all voters
//	oracle_test.go   the committed log, applied to a model of the store, and checks of each member
//	model_test.go    the model
//	node_test.go     the model's v2 API
//	history_test.go  checks of the clients' history after a run
//	follow_test.go   a cluster that follows another one, with goroutines in simulated time
//	sim_test.go      the tests
//
// Faults are: processes that are killed, paused or stopped; power losses, after which each unsynced
// sector of 512 bytes is kept, lost, partly written, zero or random; disks that fail, are full or slow;
// clocks that jump or run at a wrong rate; members that others cannot dial; connections that are interrupted in one or both directions,
// slow or lossy, with messages that arrive late, twice or out of order; transfers of leadership, and
// members that are added, promoted, moved, removed and replaced.
//
// At every index, all members must have the same checksum, and the same members and voters as the
// model. In addition:
//
//   - All responses are those of the model. No operation is in the log twice, and refused ones are never
//     executed.
//   - No member votes twice in a term, at most one process leads in it, and no member restarts in a term
//     before one in which it has campaigned, voted, led or acknowledged. The ID of a removed member is
//     never used again.
//   - A member never serves an older state than it has served, also after a restart.
//   - A watcher receives each event of its range once, in order, with the previous pair; all events of a
//     revision arrive together. Progress is reported only after all earlier events. A watcher can resume
//     on another member, and misses only events that are reported as compacted.
//   - The keys of a lease are deleted at one revision, only in the term of the current leader, and no key
//     outlives its lease. No lease expires before its time to live has passed since the request that
//     granted or renewed it, by the clock of the leader that revokes it, whose rate may be wrong.
//   - After the faults, all members respond, and the history of all clients is strictly serializable in
//     the order of revisions.
//
// Each run has two phases. During the faults, no invariant may be broken. After
// the last fault, the cluster must converge and answer again within a limited
// time.
//
//	go test ./test/sim -seed 7 -runs 1 -v    repeat a run
//	make sim SEED=1 RUNS=10000               run more seeds
package sim
