// Package sim simulates clusters in one goroutine and injects faults. The clock,
// the network, the disks and all random decisions are simulated. They depend only
// on a seed, so each run can be repeated exactly. The code under test is real:
// replica with its log and wal, state, watch, and the leader's leases, hand-overs and
// replacements. There are no sockets and no api.
//
// Faults are: processes that are killed, paused or stopped; power losses, after which each unsynced
// sector of 512 bytes is kept, lost, partly written, zero or random; disks that fail, are full or slow;
// flipped bits, lost and misdirected writes, read errors and false syncs under the log, Pebble and
// received snapshots (TestLyingDiskSeeds);
// clocks that jump or run at a wrong rate; members that others cannot dial; connections that are interrupted in one or both directions,
// slow or lossy, with messages that arrive late, twice or out of order; transfers of leadership, and
// members that are added, promoted, moved, removed and replaced.
//
// At every index, all members must have the same checksum, and the same members and voters as the
// model. In addition:
//
//   - All responses are those of the model. No operation is in the log twice, and refused ones are never
//     executed.
//   - A write with an ID is executed once, and its repetitions get its response.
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
//   - A backup either fails, or has exactly the keys, history, leases and users of its index.
//   - After the faults, all members respond, and the history of all clients is strictly serializable in
//     the order of revisions.
//
// Each run has two phases. During the faults, no invariant may be broken. After
// the last fault, the cluster must converge and answer again within a limited
// time.
//
//	go test -tags process ./test/sim -seed 7 -runs 1 -v    repeat a run
//	make sim SEED=1 RUNS=10000               run more seeds
package sim
