package mutants

import "slices"

// A mutant is a deliberate mistake, made by replacing code.
type mutant struct {
	name string
	like string // the mistake that was made elsewhere: an issue of etcd, or what it leads to
	file string

	// edits are pairs of old and new text. Each old text must occur exactly
	// once in the file. It should be code, since comments change more often.
	edits []string

	and *mutant // the edits of another file

	foundBy []suite // each of them has to find it
}

// A suite is a package and the tests in it that are run.
type suite struct{ dir, tests string }

var (
	simulation       = suite{"test/sim", "^TestSeeds$"}
	worldSimulation  = suite{"test/world", "^TestSeeds$"}
	followSimulation = suite{"test/sim", "^TestFollowSeeds$"}

	lyingDiskSimulation  = suite{"test/sim", "^TestLyingDiskSeeds$"}
	suspicionSimulation  = suite{"test/sim", "^TestSuspicionSeeds$"}
	autopilotSimulation  = suite{"test/sim", "^TestAutopilotSeeds$"}
	moveLeaderSimulation = suite{"test/sim", "^TestMoveLeaderSeeds$"}
	cutoverSimulation    = suite{"test/world", "^TestSaved$/cutover"}
	readSimulation       = suite{"test/sim", "^TestReadSeeds$"}
	requestIDSimulation  = suite{"test/sim", "^TestRequestIDSeeds$"}
	witnessSimulation    = suite{"test/sim", "^TestWitnessSeeds$"}
)

var mutants = slices.Concat(coreMutants, applicationMutants, libraryMutants)

var coreMutants = []mutant{
	// The claims and delays of queues.
	{
		name: "a take reports too long a wait",
		like: "a worker that is cut off keeps running beside its successor",
		file: "internal/feature/queue/service.go",
		edits: []string{
			`Waited: int64(claim.Began.Sub(began))`,
			`Waited: int64(claim.Began.Sub(began) + time.Hour)`,
		},
		foundBy: []suite{{"test/queues", "^TestWorker_StopsBeforeItsSuccessorStartsWhenCutOff$"}},
	},
	{
		name: "a worker ignores that its claim is gone",
		like: "a handler never learns that its claim was deleted",
		file: "internal/feature/queue/worker/calls.go",
		edits: []string{
			`if r.GetGone() {`,
			`if false && r.GetGone() {`,
		},
		foundBy: []suite{{"test/queues", "^TestWorker_StopsWhenItsClaimIsDeleted$"}},
	},
	{
		name: "a new leader ends a delay that has been replaced",
		like: "after an election, a retried job skips its new delay",
		file: "internal/feature/queue/delays.go",
		edits: []string{
			`txn.Nested(txn.If(txn.Modified(d.key, d.modified), txn.Delete(d.key)))`,
			`txn.Delete(d.key)`,
		},
		foundBy: []suite{{"internal/feature/queue", "^TestEndDelays_KeepsTheDelayOfARetry$"}},
	},

	// Rollouts, by the rules of package release.
	{
		name: "a restore keeps the rollouts that it contains",
		like: "a restore to before a bad release gives that release to all machines",
		file: "internal/server/storage/state/dataloss.go",
		edits: []string{
			`s.RevokeLeasesOf(keyspace.IsReleaseLock)`,
			`s.RevokeLeasesOf(func(key string) bool { return keyspace.IsReleaseLock(key) && false })`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "an edit does not end a rollout",
		like: "later stages take an emergency edit back",
		file: "internal/feature/release/publisher/stager.go",
		edits: []string{
			`isPlanned && !u.Reset {`,
			`isPlanned && false {`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "RO5: a twin takes the candidate",
		like: "the stage 1 selects all clones of a machine",
		file: "internal/feature/release/decision.go",
		edits: []string{
			`case p.Ownership == NotOwner:`,
			`case false:`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "RO6: a restart goes unnoticed",
		like: "a candidate that crashes its program is promoted",
		file: "internal/feature/release/publisher/subject.go",
		edits: []string{
			`case m.Writer == before:`,
			`case true:`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "a retry forgets the machine that has failed",
		like: "each retry of a bad release stops another machine",
		file: "internal/feature/release/publisher/preview.go",
		edits: []string{
			`last, isRetry := l.LastAttempt(changes)`,
			`last, isRetry := l.LastAttempt("")`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "Health has no time limit",
		like: "a program keeps a candidate whose health check hangs",
		file: "internal/feature/release/subscriber/follow.go",
		edits: []string{
			`t.Health, t.HealthTimeout = p.checkHealth,`,
			`t.Health, t.HealthTimeout = func(context.Context) error { return h.Health(ctx) },`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "an empty store counts as a deletion",
		like: "programs fall back to their defaults when the store is replaced",
		file: "internal/feature/release/subscriber/follow.go",
		edits: []string{
			`lineage.UnknownSource); keep {`,
			`lineage.UnknownSource); keep && false {`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "no confirmation follows the observation",
		like: "a release that hangs after its first health check reaches the next stage",
		file: "internal/feature/release/publisher/stager.go",
		edits: []string{
			`isCutShort := s.mustRepeat(s.progress)`,
			`isCutShort := s.mustRepeat(s.progress); if !isCutShort { return nil }`,
		},
		foundBy: []suite{worldSimulation},
	},

	// Clients.
	{
		name: "a deletion keeps the cached list of a service",
		like: "an instance gets traffic until another one changes",
		file: "internal/feature/services/catalog.go",
		edits: []string{
			`s.list.Store(nil)
	return name, true`,
			`if e.Type == mvccpb.PUT { s.list.Store(nil) }; return name, true`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "a watcher forgets the revision of its creation",
		like: "a watch that resumes before its first event skips changes",
		file: "internal/connect/resume/watchers.go",
		edits: []string{
			`if w.next == 0 {`,
			`if false {`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "the proxy does not cancel a watcher at its member",
		like: "watchers pile up for as long as their stream has another one",
		file: "internal/proxy/merge/memberstream.go",
		edits: []string{
			`s.stream.Send(resume.Cancel(c.id))`,
			``,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "the v2 API ignores quorum",
		like: "a member that lags serves a stale read",
		file: "internal/server/api/v2/keys.go",
		edits: []string{
			`Reads.View(ctx, q.quorum)`,
			`Reads.View(ctx, false)`,
		},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "a connection that has lost its packets is kept",
		like: "a client with one address is stale for a quarter of an hour",
		file: "internal/connect/failover/spare.go",
		edits: []string{
			`if s.trying ||`,
			`if true ||`,
		},
		and: &mutant{file: "client/client.go", edits: []string{
			`if cfg.DialKeepAliveTime == 0 {`,
			`if false {`,
		}},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "an outdated token cancels each watcher",
		like: "a watch ends without an error when a password is set",
		file: "internal/server/api/v3/watch.go",
		edits: []string{
			`if !m.Canceled || m.Created {`,
			`if true {`,
		},
		and: &mutant{file: "internal/connect/resume/watchers.go", edits: []string{
			`case r.Canceled && loginError(r) != nil:`,
			`case false:`,
		}, and: &mutant{file: "internal/connect/cluster/watch.go", edits: []string{
			`if !ok && (ctx.Err() != nil || w.open.Err() != nil) {`,
			`if !ok {`,
			`case r.CancelReason != "" && r.CompactRevision == 0:`,
			`case false:`,
		}}},
		foundBy: []suite{worldSimulation},
	},
	{
		name: "an enqueue has no request ID",
		like: "a member that was frozen adds a job again",
		file: "internal/feature/queue/worker/enqueue.go",
		edits: []string{
			`id := rand.Text()`,
			`id := ""`,
		},
		and: &mutant{
			file:  "internal/connect/failover/rules.go",
			edits: []string{`queuepb.Queues_Enqueue_FullMethodName: takesID`, `queuepb.Queues_Enqueue_FullMethodName: claims`},
		},
		foundBy: []suite{worldSimulation},
	},

	// Request IDs, by the rules of docs/decisions/0030-request-ids.md.
	{
		name: "R1: a repetition is executed",
		like: "a counter advances twice",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`log.Find(c.ID.key); found {`,
			`log.Find(c.ID.key); found && false {`,
		},
		foundBy: []suite{requestIDSimulation},
	},
	{
		name: "R1: records exist only in memory",
		like: "a restarted member executes a repetition",
		file: "internal/server/storage/state/internal/requests/requests.go",
		edits: []string{
			`rows.Set(rowKey(l.open.offset), l.open.records)`,
			``,
		},
		foundBy: []suite{requestIDSimulation},
	},
	{
		name: "R2: users share their IDs",
		like: "a user receives the outcome of another",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`128), c.Principal.User)`,
			`128), "")`,
		},
		foundBy: []suite{requestIDSimulation},
	},
	{
		name: "R3: the request is not compared",
		like: "a write is acknowledged but never executed",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`case digest != c.ID.digest:`,
			`case digest != c.ID.digest && false:`,
		},
		foundBy: []suite{requestIDSimulation},
	},
	{
		name: "R4: a repeated swap reports a failure",
		like: "a client conflicts with its own write",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`b.recordFlag(p.succeeded)`,
			`b.recordFlag(false)`,
		},
		foundBy: []suite{requestIDSimulation},
	},
	{
		name: "R4: a refusal is not recorded",
		like: "a write is executed after its client has seen it fail",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`case refusal >= 0:`,
			`case false:`,
		},
		foundBy: []suite{{"internal/server/storage/state", "^TestRequestID"}},
	},
	{
		name: "R4: a lost response is made up",
		like: "a put reports that its key was new",
		file: "internal/server/storage/state/replay.go",
		edits: []string{
			`answer, err := r.keys.Range(q, nil)`,
			`answer, err := r.keys.Range(q, nil); err = nil`,
		},
		foundBy: []suite{{"internal/server/storage/state", "^TestRequestID"}},
	},
	{
		name: "R5: records are not bounded",
		like: "a busy member runs out of memory",
		file: "internal/server/storage/state/internal/requests/requests.go",
		edits: []string{
			`end-start > bytesMax {`,
			`end-start > bytesMax && false {`,
		},
		foundBy: []suite{{"internal/server/storage/state", "^TestRequestID"}},
	},
	{
		name: "R6: an attempt outlives its record",
		like: "a frozen member wakes and overwrites a newer value",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`since.Offset < start {`,
			`since.Offset < start && false {`,
		},
		foundBy: []suite{requestIDSimulation},
	},
	{
		name: "R6: a member uses its current position",
		like: "a frozen member catches up, and takes an old request for a new one",
		file: "internal/server/api/gate/requestid.go",
		edits: []string{
			`if past == nil {`,
			`if true {`,
		},
		foundBy: []suite{{"internal/server/api/gate", "^TestRequestIDs"}},
	},
	{
		name: "R7: the history is not compared",
		like: "a write is executed again after a restore",
		file: "internal/server/storage/state/requests.go",
		edits: []string{
			`since.History != 0 &&`,
			`false &&`,
		},
		foundBy: []suite{{"internal/server/storage/state", "^TestRequestID"}},
	},
	{
		name: "R8: a write without an ID is repeated",
		like: "etcd executes it twice",
		file: "internal/connect/failover/decide.go",
		edits: []string{
			`case f.recorded && f.ending != rejected`,
			`case !f.repeatable && f.ending != rejected`,
		},
		foundBy: []suite{{"internal/connect/failover", "^TestWrite_"}},
	},
	{
		name: "R8: a write is repeated at any endpoint",
		like: "a cluster that was rolled back to etcd executes it again",
		file: "internal/connect/failover/pool.go",
		edits: []string{
			`return confirmed || !c.repeatsWrite()`,
			`return confirmed || true`,
		},
		foundBy: []suite{{"internal/connect/failover", "^TestWrite_"}},
	},
	{
		name: "R8: the rejection of a repetition is reported",
		like: "the caller sends the write again with a new ID",
		file: "internal/connect/failover/write.go",
		edits: []string{
			`if isOutcome(err) {`,
			`if !isUncertain(err) {`,
		},
		foundBy: []suite{{"internal/connect/failover", "^TestWrite_"}},
	},

	// Identity.
	{
		name: "members of different histories connect",
		like: "9630: a cluster that is bootstrapped twice mixes the data of both",
		file: "internal/protocol/lineage/run.go",
		edits: []string{
			`case l.Compare(other).Different():`,
			`case false:`,
		},
		foundBy: []suite{{"test/sim", "^TestSecondBootstrapSeeds$"}},
	},
	{
		name: "a copy with the same number of starts is accepted",
		like: "13509: a member returns with an older disk",
		file: "internal/protocol/lineage/run.go",
		edits: []string{
			`run.Incarnation <= recorded.Incarnation`,
			`run.Incarnation < recorded.Incarnation`,
		},
		foundBy: []suite{{"test/sim", "^TestRollbackSeeds$"}},
	},
	{
		name: "the run with more starts wins",
		like: "a clone disables the original",
		file: "internal/protocol/lineage/run.go",
		edits: []string{
			`if responds && atAddress != caller {`,
			`if responds && atAddress.Incarnation > caller.Incarnation {`,
		},
		foundBy: []suite{{"test/sim", "^TestCloneSeeds$"}},
	},
	{
		name: "one member outvotes the others",
		like: "a member of a former cluster returns and stops the present one",
		file: "internal/server/storage/failstop/failstop.go",
		edits: []string{
			`case len(rejecting) > voters/2:`,
			`case len(rejecting) > 0:`,
		},
		foundBy: []suite{{"test/sim", "^TestSecondBootstrapSeeds$"}},
	},

	// The log and its order.
	{
		name: "answer before sync",
		like: "14370: an answer before the log is on the disk",
		file: "internal/server/consensus/raftlog/raftlog.go",
		edits: []string{
			`if awaited && l.unsynced {`,
			`if false {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "vote before sync",
		like: "14143: promises lost with what was not synced",
		file: "internal/server/consensus/raftlog/raftlog.go",
		edits: []string{
			`l.unsynced = l.unsynced || promised`,
			`_ = promised`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "votes requested before sync",
		like: "a member leads twice in one term, and an acknowledged write is lost",
		file: "internal/server/consensus/replica/core.go",
		edits: []string{
			`range deferVoteRequests(ready.Messages) {`,
			`range ready.Messages {`,
		},
		foundBy: []suite{simulation, witnessSimulation},
	},
	{
		name: "requests served during the replay",
		like: "after a crash a member serves an empty store without authentication",
		file: "internal/server/consensus/replica/recovery.go",
		edits: []string{
			`v := recovery{state: Recovering, target: c.lastIndex}`,
			`v := recovery{state: Recovering}`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "requests served before a new member has caught up",
		like: "a replaced member reports that no key exists",
		file: "internal/server/consensus/replica/recovery.go",
		edits: []string{
			`v.target = math.MaxUint64`,
			`v.target = min(c.commit, math.MaxUint64)`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "commit index not recorded before an apply",
		like: "a member that restarts without a quorum lacks the last writes",
		file: "internal/server/consensus/replica/applyloop.go",
		edits: []string{
			`if isOnlyVoter(r.applier.at.Configuration, r.o.ID) && !slices.ContainsFunc(messages, changesMembers) {`,
			`if true {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "log truncated at the applied index",
		like: "13766: what is applied taken for what is durable",
		file: "internal/server/consensus/replica/applyloop.go",
		edits: []string{
			`_, durable := r.machine.Applied()`,
			`durable, _ := r.machine.Applied()`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "interrupted restore forgotten",
		like: "10219: a crash between the mark of a snapshot and the snapshot",
		file: "internal/server/consensus/replica/replica.go",
		edits: []string{
			`if at.Index > applied {`,
			`if false {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "raft's configuration survives a snapshot",
		like: "20793: raft and the state disagree about the members",
		file: "internal/server/consensus/replica/apply.go",
		edits: []string{
			`a.at = at`,
			`if len(a.at.Configuration.GetVoters()) > 0 {
				at.Configuration = a.at.Configuration
			}
			a.at = at`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "refused configuration takes effect in raft",
		like: "13348: a change of members in one place only",
		file: "internal/server/consensus/replica/apply.go",
		edits: []string{
			`accepted = !refused`,
			`accepted = !refused || true`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "incarnation is used twice",
		like: "the response to a read of an earlier process confirms a later read",
		file: "internal/server/consensus/raftlog/raftlog.go",
		edits: []string{
			`l.incarnation++`,
			``,
		},
		// Proposals do not show it, because pending.take also compares their commands.
		foundBy: []suite{{"test/sim", "^TestLateResponseSeeds$"}},
	},
	{
		name: "read rounds share a number",
		like: "20418: a late answer to an earlier read",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`&& attempt >= r.attempt`,
			`&& attempt != 0`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "leader reads by its clock",
		like: "741: a former leader answers reads",
		file: "internal/server/consensus/replica/core.go",
		edits: []string{
			`node, err := raft.NewRawNode(&config)`,
			`config.ReadOnlyOption = raft.ReadOnlyLeaseBased
			node, err := raft.NewRawNode(&config)`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "read before apply",
		like: "a read does not contain an earlier write",
		file: "internal/server/consensus/replica/raftloop.go",
		edits: []string{
			`if read.index > r.core.applied {`,
			`if false {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "removed leader answers reads",
		like: "741: a former leader answers reads",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`status.GetCommit() >= c.termStart && c.isVoter()`,
			`status.GetCommit() >= c.termStart`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "proposals of any term",
		like: "a write is executed twice",
		file: "internal/server/consensus/replica/core.go",
		edits: []string{
			`status.RaftState != raft.StateLeader || status.GetTerm() != m.GetLogTerm()`,
			`status.RaftState != raft.StateLeader`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "removed leader keeps leading",
		like: "11640: a removed leader blocks the others",
		file: "internal/server/consensus/replica/handover.go",
		edits: []string{
			`if !hangs && !leaves ||`,
			`if !hangs ||`,
		},
		foundBy: []suite{{"internal/server/consensus/replica", "Scripts|RandomFaults"}},
	},
	{
		name: "a read is confirmed for a term that has ended",
		like: "a former leader answers a follower that has missed the election",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`case !c.canServeReads():`,
			`case !c.canServeReads() && (m.GetLogTerm() >= c.term || !c.isQuorumWith(m.GetFrom())):`,
			`case m.GetLogTerm() == c.term && c.isQuorumWith`,
			`case c.isQuorumWith`,
		},
		foundBy: []suite{{"internal/server/consensus/replica", "FollowerRead"}},
	},
	{
		name: "a read is confirmed before the first commit of a term",
		like: "a new leader does not know what its predecessor has acknowledged",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`status.GetCommit() >= c.termStart && `,
			``,
		},
		foundBy: []suite{readSimulation},
	},
	{
		name: "a read is confirmed by two members after the cluster has grown",
		like: "a leader and a follower are cut off from three others",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`return len(voters) <= 3 && `,
			`return `,
		},
		foundBy: []suite{readSimulation},
	},
	{
		name: "a read is confirmed by a learner",
		like: "a member without a vote counts towards a quorum",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`slices.Contains(voters, id)`,
			`(slices.Contains(voters, id) || true)`,
		},
		foundBy: []suite{readSimulation},
	},
	{
		name: "forwarded proposals starve local ones",
		like: "22013: the clients of a leader with a slow disk time out",
		file: "internal/server/consensus/replica/raftloop.go",
		edits: []string{
			`l.mayPropose = true`,
			``,
		},
		foundBy: []suite{{"test/sim", "^TestFairnessSeeds$"}},
	},
	{
		name: "a repeated read request voids the earlier one",
		like: "reads that need more than five heartbeats never succeed",
		file: "internal/server/consensus/replica/readindex.go",
		edits: []string{
			`r.attempt == 0 || r.term != status.GetTerm() {`,
			`true {`,
		},
		foundBy: []suite{{"test/sim", "^TestFairnessSeeds$"}},
	},
	{
		name: "a leader that cannot commit stays",
		like: "a wrong MTU stops all writes while heartbeats pass",
		file: "internal/server/consensus/replica/stall.go",
		edits: []string{
			`e.stepDown(stallRestTimeouts)`,
			``,
		},
		foundBy: []suite{{"test/sim", "^TestStallSeeds$"}},
	},
	{
		name: "a slow disk is taken for a broken link",
		like: "elections make a cluster with stalling disks slower still",
		file: "internal/server/consensus/replica/stall.go",
		edits: []string{
			`m.Index = new(uint64(1))`,
			``,
		},
		foundBy: []suite{{"test/sim", "^TestStalledDisksSeeds$"}},
	},
	{
		name: "election on a suspicion alone",
		like: "a member that loses messages deposes a leader that works",
		file: "internal/server/consensus/replica/election.go",
		edits: []string{
			`_ = c.node.Campaign()`,
			`_ = c.node.Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum(), From: &e.failover.from, To: &c.o.ID})`, // without pre-votes, and others must vote
		},
		foundBy: []suite{suspicionSimulation},
	},

	// The state.
	{
		name: "members survive a snapshot",
		like: "14571: memory differs from what was restored",
		file: "internal/server/storage/state/snapshot.go",
		edits: []string{
			`if next.Index <= old.Index {`,
			`if old.Index > 0 {
				next.members = old.members
			}
			if next.Index <= old.Index {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "index survives a snapshot",
		like: "13933: the old index beside the data of a snapshot",
		file: "internal/server/storage/state/snapshot.go",
		edits: []string{
			`if next.Index <= old.Index {`,
			`if old.Index > 0 {
				batch := stage.Batch()
				batch.Set(positionKey, appliedPosition{old.Index, old.Term, old.Revision, old.Compacted, old.Checksum}.append(nil))
				_ = batch.Commit()
			}
			if next.Index <= old.Index {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "OneLog|Restore_SurvivesCrash"}},
	},
	{
		name: "index before data",
		like: "13766: a crash between the applied index and its data",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`b.rows.batch.Set(positionKey, at.append(nil))`,
			`early := v.core.table.Batch()
			early.Set(positionKey, at.append(nil))
			_ = early.Commit()
			b.rows.batch.Set(positionKey, at.append(nil))`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "OneLog|Random"}},
	},
	{
		name: "index after data",
		like: "14685: entries applied again",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`b.rows.batch.Set(positionKey, at.append(nil))`,
			`defer func() {
				late := v.core.table.Batch()
				late.Set(positionKey, at.append(nil))
				_ = late.Commit()
			}()`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "OneLog|Random"}},
	},
	{
		name: "an entry without events leaves the index",
		like: "14429: entries that change nothing do not count",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`b.rows.batch.Set(positionKey, at.append(nil))`,
			`if len(b.events) > 0 {
				b.rows.batch.Set(positionKey, at.append(nil))
			}`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "ranges are checked only where the outcome is needed",
		like: "18667: members disagree about what is refused",
		file: "internal/server/storage/state/txn.go",
		edits: []string{
			`before.Check(op.RequestRange.Revision); f != nil {`,
			`before.Check(op.RequestRange.Revision); f != nil && b.needsOutcomes {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "OneLog|Random"}},
	},
	{
		name: "ranges see the state before the transaction",
		like: "17230: a transaction does not see its own deletions",
		file: "internal/server/storage/state/txn.go",
		edits: []string{
			`return rangeResponse(op.RequestRange, b.keys.View())`,
			`return rangeResponse(op.RequestRange, b.machine.View().keys)`,
		},
		foundBy: []suite{{"internal/server/storage/state", "Random"}},
	},
	{
		name: "refused configuration is stored",
		like: "13348: a change of members in one place only",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`if e.Configuration != nil && !refused {`,
			`if e.Configuration != nil {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "DropsRefusedConfiguration"}},
	},
	{
		name: "promoted in raft only",
		like: "19557: a voter that the members call a learner",
		file: "internal/server/storage/state/members.go",
		edits: []string{
			`m.Learner = false`,
			`m.Learner = true`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "Scripts"}},
	},
	{
		name: "an update promotes",
		like: "21737: an update of its URLs makes a learner a voter",
		file: "internal/server/storage/state/members.go",
		edits: []string{
			`m.PeerURLs = q.PeerURLs`,
			`m.PeerURLs, m.Learner = q.PeerURLs, false`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "member ids are used twice",
		like: "20967: a removed member returns",
		file: "internal/server/storage/state/members.go",
		edits: []string{
			`if b.next.members.WasRemoved(id) {`,
			`if false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "Scripts"}},
	},
	{
		name: "commands of an earlier term are applied",
		like: "17425: a paused leader revokes leases that were renewed",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`if c.Term != 0 && c.Term != b.next.Term {`,
			`if false {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "a deleted key stays attached to its lease",
		like: "a key is deleted with a lease that it no longer has",
		file: "internal/server/storage/state/keys.go",
		edits: []string{
			`b.next.leases = b.next.leases.Move(key, LeaseID(p.Lease), 0)`,
			``,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "a deadline applies after it was changed",
		like: "a file of the v2 API is removed though its TTL was renewed",
		file: "internal/server/storage/state/internal/tree/plan.go",
		edits: []string{
			`if !ok || at == 0 || at != d.At {`,
			`if !ok || at == 0 {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "deletion at the compacted revision",
		like: "18089: compaction removes the event of its own revision",
		file: "internal/server/storage/state/internal/mvcc/sweep.go",
		edits: []string{
			`case v.deleted && v.main < sw.target:`,
			`case v.deleted:`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "Random"}},
	},
	{
		name: "compacted beyond its revision",
		like: "a read at the compacted revision misses keys",
		file: "internal/server/storage/state/internal/mvcc/sweep.go",
		edits: []string{
			`v := s.visible(r, sw.target)`,
			`v := s.visible(r, sw.target + 1)`,
		},
		foundBy: []suite{{"internal/server/storage/state", "OneLog|Random"}},
	},

	// Permissions.
	{
		name: "a put needs no right",
		like: "CVE-2026-44283: a check that one way of writing lacks",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`if err := a.keys(right, p.key, nil); err != nil {`,
			`if err := a.keys(right, p.key, nil); false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}, {"internal/server/storage/state", "Scripts"}},
	},
	{
		name: "a put returns the previous value without the right to read",
		like: "CVE-2026-44283: prev_kv in a transaction",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`if p.prev {`,
			`if false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "a deletion returns previous values without the right to read",
		like: "CVE-2026-44283: prev_kv in a transaction",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`if q.PrevKv {`,
			`if false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "any lease may be attached",
		like: "CVE-2023-32082: keys of a lease",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`if p.lease != 0 {`,
			`if false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "nested transactions need no right",
		like: "GHSA-rfx7-8w68-q57q: nested transactions",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`err = a.Txn(op.RequestTxn)`,
			``,
		},
		foundBy: []suite{{"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "the other branch needs no right",
		like: "the branch that is executed says something about keys",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`[][]*pb.RequestOp{q.GetSuccess(), q.GetFailure()}`,
			`[][]*pb.RequestOp{q.GetSuccess()}`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "only the first key of a range is checked",
		like: "GHSA-xg4h-6gfc-h4m8: watches from a key on",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`len(end) > 0 && a.rights.Allow(right, auth.RangeOf(key, end)):`,
			`len(end) > 0 && a.rights.AllowKey(right, key):`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}, {"internal/server", "^TestAuth$"}},
	},
	{
		name: "rights are checked only before a command enters the log",
		like: "11651: a right that was revoked meanwhile",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`b.access = b.next.Access(c.Principal)`,
			`b.access = Access{}`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "watches are checked after the events",
		like: "a user receives what was written after its right was revoked",
		file: "internal/server/consensus/member/applied.go",
		edits: []string{
			`a.recheckWatches(before) // before Publish`,
			`defer a.recheckWatches(before)`,
		},
		foundBy: []suite{{"internal/server/consensus/member", "EndsWatchesBefore"}},
	},
	{
		name: "watches are checked only when they are created",
		like: "etcd's watches continue after a revocation",
		file: "internal/server/storage/watch/hub.go",
		edits: []string{
			`s.recheck()`,
			`_ = s`,
		},
		foundBy: []suite{simulation, {"internal/server/consensus/member", "EndsWatchesBefore"}},
	},
	{
		name: "a range needs no right",
		like: "one method without a check",
		file: "internal/server/api/gate/reads.go",
		edits: []string{
			`err = access.Read(r.Key, r.RangeEnd)`,
			`_ = access`,
		},
		foundBy: []suite{{"internal/server", "^TestAuth$"}},
	},
	{
		name: "a deletion needs no right",
		like: "one method without a check",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`return a.keys(right, q.Key, q.RangeEnd)`,
			`_ = right
			return nil`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "comparisons need no right",
		like: "which branch is executed tells a value",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`if err := a.Read(c.Key, c.RangeEnd); err != nil {`,
			`if err := a.Read(c.Key, c.RangeEnd); false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}, {"internal/server", "EveryWay"}},
	},
	{
		name: "credentials outlive a password",
		like: "a token from before the password was changed",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`auth.Revision(p.Revision) < a.rights.Since {`,
			`false {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "v2 requests without credentials may do everything",
		like: "the rights of guests",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`b.access = b.next.GuestAccess()`,
			`b.access = Access{}`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "users and roles are changed by any user",
		like: "a user grants itself a role",
		file: "internal/server/storage/state/kinds.go",
		edits: []string{
			`format: authFormat, access: Access.Root,`,
			`format: authFormat, access: byRequest,`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "other users are shown",
		like: "the roles of other users",
		file: "internal/server/api/v3/auth.go",
		edits: []string{
			`return a.Self(r.Name)`,
			`return a.User()`,
		},
		foundBy: []suite{{"internal/server", "^TestAuth$"}},
	},
	{
		name: "a lease is revoked without the right for its keys",
		like: "CVE-2023-32082: keys of a lease",
		file: "internal/server/storage/state/leases.go",
		edits: []string{
			`if err := b.access.WriteLease(LeaseID(q.ID)); err != nil {`,
			`if err := b.access.WriteLease(LeaseID(q.ID)); false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "a lease is renewed without the right for its keys",
		like: "CVE-2023-32082: keys of a lease",
		file: "internal/server/api/v3/lease.go",
		edits: []string{
			`if err := a.WriteLease(id); err != nil {`,
			`if err := a.WriteLease(id); false {`,
		},
		foundBy: []suite{{"internal/server", "EveryWay"}},
	},
	{
		name: "the keys of a lease are shown",
		like: "CVE-2023-32082: keys of a lease",
		file: "internal/server/api/v3/lease.go",
		edits: []string{
			`return a.ReadLease(id)`,
			`return nil`,
		},
		foundBy: []suite{{"internal/server", "EveryWay"}},
	},
	{
		name: "all leases are listed",
		like: "the leases of other users",
		file: "internal/server/api/v3/lease.go",
		edits: []string{
			`if err := access.ReadLease(l.ID); err != nil {`,
			`if err := access.ReadLease(l.ID); false {`,
		},
		foundBy: []suite{{"internal/server", "EveryWay"}},
	},
	{
		name: "locks and elections are entered without a right",
		like: "a refused lock leaves a lease",
		file: "internal/server/api/v3/lockqueue.go",
		edits: []string{
			`return a.ReadWrite(p.queue.Key, p.queue.End)`,
			`return nil`,
		},
		foundBy: []suite{{"internal/server", "EveryWay"}},
	},
	{
		name: "an election is observed without a right",
		like: "a right that was revoked meanwhile",
		file: "internal/server/api/v3/election.go",
		edits: []string{
			`return a.Read(e.Key, nil)`,
			`return nil`,
		},
		foundBy: []suite{{"internal/server", "RevokedObserver"}},
	},
	{
		name: "any user maintains the members",
		like: "one method without a check",
		file: "internal/server/api/gate/access.go",
		edits: []string{
			`pb.Maintenance_Defragment_FullMethodName: {maintain, write},`,
			`pb.Maintenance_Defragment_FullMethodName: {user, write},`,
		},
		foundBy: []suite{{"internal/server", "EveryWay"}},
	},
	{
		name: "any user disarms alarms",
		like: "one method without a check",
		file: "internal/server/storage/state/access.go",
		edits: []string{
			`if q.Action == pb.AlarmRequest_GET {`,
			`if true {`,
		},
		foundBy: []suite{{"internal/server", "EveryWay"}},
	},
	{
		name: "the right for a file is one for its directory",
		like: "the nodes below a directory",
		file: "internal/server/api/v2/keys.go",
		edits: []string{
			`err := access.ReadNode(state.Node{Path: key, Dir: true})`,
			`err := error(nil)`,
			`err = access.ReadNode(node)`,
			`_ = access`,
		},
		foundBy: []suite{{"internal/server", "V2Auth_Keys"}},
	},
	{
		name: "a v2 change needs no right",
		like: "CVE-2026-44283: a check that one way of writing lacks",
		file: "internal/server/storage/state/tree.go",
		edits: []string{
			`if err := b.access.treeRequest(&q); err != nil {`,
			`if err := b.access.treeRequest(&q); false {`,
			`if err := b.access.tree(q.Path, plan); err != nil {`,
			`if err := b.access.tree(q.Path, plan); false {`,
		},
		foundBy: []suite{simulation, {"internal/server/storage/state", "RandomAccess"}},
	},
	{
		name: "a watch is created without a right",
		like: "GHSA-xg4h-6gfc-h4m8: watches",
		file: "internal/server/storage/watch/stream.go",
		edits: []string{
			`if err := s.permitted(r.Span); err != nil {`,
			`if err := s.permitted(r.Span); false {`,
		},
		foundBy: []suite{simulation, {"internal/server", "^TestAuth$"}},
	},
	{
		name: "history is sent after the right has ended",
		like: "a watcher that is far behind receives everything up to the present",
		file: "internal/server/storage/watch/stream.go",
		edits: []string{
			`s.history.wasRead = !s.history.wasRead; s.history.wasRead {`,
			`s.history.wasRead = true; s.history.wasRead {`,
		},
		foundBy: []suite{{"internal/server/storage/watch", "HistoryEndsWithRight"}},
	},
	{
		name: "users share a watcher at the proxy",
		like: "22065: a proxy does not check the user of a read",
		file: "internal/proxy/merge/merge.go",
		edits: []string{
			`if len(headers[tokenHeader])+len(headers[authorizationHeader]) > 0 {`,
			`if false {`,
		},
		foundBy: []suite{{"internal/proxy", "^TestAuth_WatchersOfOthers$"}},
	},

	// The leader's tasks.
	{
		name: "remaining times survive a change of leaders",
		like: "a leader revokes leases by what it knew in an earlier term",
		file: "internal/server/consensus/leader/leases.go",
		edits: []string{
			`l.mu.term, l.mu.start, l.mu.timers = term, l.o.Clock.Now(), timers`,
			`if l.mu.term = term; l.mu.timers != nil {
				return nil
			}
			l.mu.start, l.mu.timers = l.o.Clock.Now(), timers`,
			`l.mu.term, l.mu.timers = 0, nil`,
			`l.mu.term = 0`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "decisions of the leader apply in any term",
		like: "17425: a paused leader revokes leases that were renewed",
		file: "internal/server/consensus/leader/proposer.go",
		edits: []string{
			`command, err := c.Append(nil)`,
			`c.Term = 0
			command, err := c.Append(nil)`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "renewed without a quorum",
		like: "a former leader renews a lease",
		file: "internal/server/consensus/leader/leasequery.go",
		edits: []string{
			`unapplied, err := q.barrier(ctx)`,
			`if q.allDecided() {
				return q.results, nil
			}
			unapplied, err := q.barrier(ctx)`,
		},
		foundBy: []suite{simulation},
	},

	{
		name: "autopilot promotes a spare before it removes the lost voter",
		like: "scripts that add a member first: for a moment a quorum needs one more vote, also that of the new member",
		file: "internal/server/consensus/leader/replacement.go",
		edits: []string{
			`if voters%2 == 0 && r.spare.ID != 0 {`,
			`if (voters%2 == 0 || r.lost.ID != 0) && r.spare.ID != 0 {`,
		},
		foundBy: []suite{autopilotSimulation, {"internal/server/consensus/leader", "^TestNextReplacement_KeepsTheQuorum$"}},
	},
	{
		name: "autopilot forgets the second step",
		like: "scripts that crash between the removal and the promotion",
		file: "internal/server/consensus/leader/replacement.go",
		edits: []string{
			`if voters%2 == 0 && r.spare.ID != 0 {`,
			`if false {`,
		},
		foundBy: []suite{autopilotSimulation, {"internal/server/consensus/leader", "^TestReplacement_IsFinishedByTheNextLeader$"}},
	},

	// Hand-overs.
	{
		name: "a follower that has ever synced an entry is caught up",
		like: "writes wait for a successor whose disk hangs",
		file: "internal/server/consensus/successor/caughtup.go",
		edits: []string{
			` && match >= c[0]`,
			``,
		},
		foundBy: []suite{{"test/sim", "^TestLaggingVoterSeeds$"}},
	},
	{
		name: "move-leader is not recorded",
		like: "a priority undoes the operator's move after a restart",
		file: "internal/server/consensus/leader/handover.go",
		edits: []string{
			`h.Obey(ctx, s.Term, to)`,
			``,
		},
		foundBy: []suite{moveLeaderSimulation},
	},
	{
		name: "move-leader does not notify the successor",
		like: "a priority undoes the operator's move while the format is held",
		file: "internal/server/consensus/leader/handover.go",
		edits: []string{
			`h.Notify(ctx, to)`,
			``,
		},
		foundBy: []suite{moveLeaderSimulation},
	},

	// Following another cluster.
	{
		name: "keys that were deleted before a compaction remain",
		like: "a standby that was stopped for long shows deleted keys",
		file: "internal/server/standby/copy.go",
		edits: []string{
			`if c.exact || c.from >= c.compacted || c.from == 1 {`,
			`if true {`,
		},
		foundBy: []suite{{"internal/server/standby", "CopiesAgain"}},
	},
	{
		name: "the followed cluster accepts writes after the switch",
		like: "two clusters accept writes",
		file: "internal/server/standby/promote.go",
		edits: []string{
			`if err := src.stopWrites(ctx); err != nil {`,
			`if err := ctx.Err(); err != nil {`,
		},
		foundBy: []suite{{"internal/server/standby", "SameRevisions"}},
	},
	{
		name: "watchers see a copy that is not complete",
		like: "a client acts on a state that never was",
		file: "internal/server/consensus/member/applied.go",
		edits: []string{
			`case is.Copying:`,
			`case false:`,
		},
		foundBy: []suite{{"internal/server/consensus/member", "WatchersWait"}},
	},

	// Watches.
	{
		name: "an unsynced cursor skips a revision",
		like: "a watcher misses an event while it catches up",
		file: "internal/server/storage/watch/history.go",
		edits: []string{
			`c.from = upto + 1`,
			`c.from = upto + 2`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "progress despite unsynced cursors",
		like: "15220: progress is reported before the events",
		file: "internal/server/storage/watch/stream.go",
		edits: []string{
			`synced := len(s.history.unsynced) == 0`,
			`synced := true`,
		},
		foundBy: []suite{simulation},
	},

	// The write-ahead log.
	{
		name: "torn frame accepted",
		like: "5230: half a write taken for a whole one",
		file: "internal/server/consensus/wal/open.go",
		edits: []string{
			`if size > int64(len(b)) || le.Uint32(b[4:]) != checksum(b[frameHeaderBytes:size]) {`,
			`if size > int64(len(b)) {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "torn tail refused",
		like: "15069: a member does not start after a power loss",
		file: "internal/server/consensus/wal/open.go",
		edits: []string{
			`r.lookAhead()); known > r.offset {`,
			`r.lookAhead()); known > r.offset || r.offset+4 < int64(len(r.data)) && le.Uint32(r.data[r.offset:]) != 0 {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "damage taken for the end of the log",
		like: "a member votes without entries that it has acknowledged",
		file: "internal/server/consensus/wal/open.go",
		edits: []string{
			`known := max(r.header.started, r.lookAhead()); known`,
			`known := min(r.offset, max(r.header.started, r.lookAhead())); known`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "payload of a synced frame not checked",
		like: "a flipped bit is applied and served",
		file: "internal/server/consensus/wal/open.go",
		edits: []string{
			`le.Uint32(b[4:]) != checksum(b[frameHeaderBytes:size]) {`,
			`(r.lookAhead() <= r.offset && le.Uint32(b[4:]) != checksum(b[frameHeaderBytes:size])) {`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "read error taken for the end of a segment",
		like: "a member starts with a part of its log",
		file: "internal/server/consensus/wal/open.go",
		edits: []string{
			`n, err := l.readFile(r.name, r.data)
	if err != nil {
		return err
	}`,
			`n, err := l.readFile(r.name, r.data)
	if err != nil {
		n, _ = l.readFile(r.name, r.data[:h.started])
	}`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "frames do not record syncs",
		like: "a write is lost outside the stated condition: after a later sync that was real",
		file: "internal/server/consensus/wal/segment.go",
		edits: []string{
			`synced:  w.synced,`,
			`synced:  w.started,`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "an unreadable commit file is taken for a missing one",
		like: "a member without a leader serves an older state than before its restart",
		file: "internal/server/consensus/replica/recovery.go",
		edits: []string{
			`!v.commitLost && `,
			``,
		},
		foundBy: []suite{{"test/sim", "^TestLyingDisk_UnreadableCommitFile$"}},
	},
	{
		name: "a replay hides the loss of the commit file",
		like: "a member without a leader serves an older state after its second restart",
		file: "internal/server/consensus/replica/commitfile.go",
		edits: []string{
			`if f.lost && !recovered {`,
			`if false {`,
		},
		foundBy: []suite{{"internal/server/consensus/replica", "^TestRecovery_"}},
	},
	{
		name: "the only voter trusts its commit index",
		like: "a member with a slow disk serves an older state than before its restart",
		file: "internal/server/consensus/replica/recovery.go",
		edits: []string{
			` && !c.isOnlyVoter()`,
			``,
		},
		foundBy: []suite{{"internal/server/consensus/replica", "^TestRecovery_"}},
	},

	// Disks that lie under the storage engine.
	{
		name: "a state behind the log is accepted",
		like: "a member continues without the flush that a false sync has lost",
		file: "internal/server/consensus/raftlog/raftlog.go",
		edits: []string{
			`if l.mu.prev.index > max(o.Applied, l.mark.Index) {`,
			`if false {`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "a repair drops the entries after the copy",
		like: "a repaired member has lost entries that it has acknowledged",
		file: "internal/server/consensus/raftlog/repair.go",
		edits: []string{
			`if !contained {`,
			`if true {`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "a misplaced record of the manifest is accepted",
		like: "a member serves a recent index without most of its keys",
		file: "internal/server/storage/state/internal/table/manifest.go",
		edits: []string{
			`case (content[0] == comparerTag) != (number == 0):`,
			`case false:`,
		},
		foundBy: []suite{{"internal/server/storage/state", "^TestOpen_NeverServesAPartOfASnapshot$"}},
	},
	{
		name: "a manifest without the last sequence number is accepted",
		like: "a member hides its newest keys",
		file: "internal/server/storage/state/internal/table/manifest.go",
		edits: []string{
			`case ended && needsNext:`,
			`case ended && needsNext && false:`,
		},
		foundBy: []suite{{"internal/server/storage/state/internal/table", "^TestOpen_RejectsFilesWithoutTheLastSequenceNumber$"}},
	},
	{
		name: "a damaged block ends a scan without an error",
		like: "a watch, a snapshot or a backup lacks keys",
		file: "internal/server/storage/state/internal/table/pebble.go",
		edits: []string{
			`return readError("scan", err)`,
			`return nil`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "a backup ignores an error of its keys",
		like: "a backup succeeds without some keys",
		file: "internal/server/storage/etcdsnapshot/backup.go",
		edits: []string{
			`if err != nil || failed != nil {`,
			`if failed != nil {`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "the payload of a snapshot is not checked",
		like: "a damaged value spreads to another member",
		file: "internal/server/storage/state/snapshot.go",
		edits: []string{
			`if crc32.Checksum(payload, castagnoli) != crc {`,
			`if false {`,
		},
		foundBy: []suite{lyingDiskSimulation},
	},
	{
		name: "segment renamed without a sync",
		like: "11488: the name of a file was not synced",
		file: "internal/server/consensus/wal/segment.go",
		edits: []string{
			`if err := l.dir.Sync(); err != nil {`,
			`if err := error(nil); err != nil {`,
		},
		foundBy: []suite{simulation},
	},
	{
		name: "segment reused before its old name is gone",
		like: "after a crash the old segment holds new frames",
		file: "internal/server/consensus/wal/wal.go",
		edits: []string{
			`if err := l.dir.Sync(); err != nil {`,
			`if err := error(nil); err != nil {`,
		},
		foundBy: []suite{simulation},
	},

	// Clusters that follow others.
	{
		name: "a source does not notice that it is superseded",
		like: "a lock has a holder in each cluster",
		file: "internal/server/storage/state/standby.go",
		edits: []string{
			`return v.Corrupt(0) &&`,
			`return false &&`,
		},
		foundBy: []suite{cutoverSimulation},
	},
	{
		name: "a forced promotion uses revisions again",
		like: "a watch misses changes without an error",
		file: "internal/server/standby/force.go",
		edits: []string{
			`state.DefaultBump)`,
			`0)`,
		},
		foundBy: []suite{cutoverSimulation},
	},
	{
		name: "a standby requests one TTL at a time",
		like: "a distant standby falls behind",
		file: "internal/server/standby/source.go",
		edits: []string{
			`g.SetLimit(leaseQueries)`,
			`g.SetLimit(1)`,
		},
		foundBy: []suite{cutoverSimulation},
	},
	{
		name: "a standby serves before its copy begins",
		like: "a read finds no key",
		file: "internal/server/storage/state/standby.go",
		edits: []string{
			`case source != "" &&`,
			`case false &&`,
		},
		foundBy: []suite{cutoverSimulation},
	},
	{
		name: "promotion does not wait for the last change",
		like: "acknowledged writes of the followed cluster are lost",
		file: "internal/server/standby/promote.go",
		edits: []string{
			`if err := f.catchUp(ctx, term, src); err != nil {
		return 0, err`,
			`if err := error(nil); err != nil {
		return 0, err`,
		},
		foundBy: []suite{followSimulation},
	},
	{
		name: "promotion does not stop the writes of the source",
		like: "two clusters accept writes",
		file: "internal/server/standby/promote.go",
		edits: []string{
			`if err := src.stopWrites(ctx); err != nil {`,
			`if err := ctx.Err(); err != nil {`,
		},
		foundBy: []suite{followSimulation},
	},
	{
		name: "a copy keeps deleted keys",
		like: "deletions that the followed cluster has compacted are missed",
		file: "internal/server/standby/copy.go",
		edits: []string{
			`if c.exact || c.from >= c.compacted || c.from == 1 {`,
			`if c.exact || c.from >= 0 {`,
		},
		foundBy: []suite{followSimulation},
	},

	// Witnesses.
	{
		name: "a witness votes for any member",
		like: "an arbiter without a log: the new leader lacks acknowledged writes",
		file: "internal/server/consensus/replica/core.go",
		edits: []string{
			`&& c.mustGrantVote(m) {`,
			`&& (c.o.Witness || c.mustGrantVote(m)) {`,
		},
		foundBy: []suite{witnessSimulation},
	},
	{
		name: "a witness sends entries that were replaced",
		like: "the first entry at an index taken for the one that was committed",
		file: "internal/server/consensus/raftlog/ondisk.go",
		edits: []string{
			`r.entries = append(r.entries[:e.GetIndex()-r.prev.index-1], e)`,
			`if e.GetIndex() == r.last()+1 {
				r.entries = append(r.entries, e)
			}`,
		},
		foundBy: []suite{{"internal/server/consensus/raftlog", "KeepOnDisk"}},
	},
	{
		name: "a witness sends entries behind the end of what it has read",
		like: "a later leader replaced them, and its first entry begins the next part",
		file: "internal/server/consensus/raftlog/ondisk.go",
		edits: []string{
			`r.entries = r.entries[:min(r.last(), next[0].index-1)-r.prev.index]`, ``,
		},
		foundBy: []suite{{"internal/server/consensus/raftlog", "KeepOnDisk"}},
	},
	{
		name: "a witness answers before its log is synced",
		like: "a small machine that saves writes: an acknowledged write is on one disk only",
		file: "internal/server/consensus/raftlog/raftlog.go",
		edits: []string{
			`if awaited && l.unsynced {`,
			`if awaited && l.unsynced && l.keepOnDisk == 0 {`,
		},
		foundBy: []suite{witnessSimulation},
	},
	{
		name: "a witness forgets entries that it has acknowledged",
		like: "a ring that is full drops the oldest entry, whether it was applied or not",
		file: "internal/server/consensus/raftlog/raftlog.go",
		edits: []string{
			`if i < 0 || l.positions[i].index > min(durable, l.beforeRetained()) {`,
			`if i < 0 || l.keepOnDisk == 0 && l.positions[i].index > min(durable, l.beforeRetained()) {`,
		},
		foundBy: []suite{witnessSimulation},
	},
	{
		name: "a witness goes on leading",
		like: "a leader without data answers no request",
		file: "internal/server/consensus/replica/handover.go",
		edits: []string{
			`leaves := c.o.Witness || !c.isVoter()`,
			`leaves := !c.isVoter()`,
		},
		foundBy: []suite{{"internal/server/consensus/replica", "Scripts"}},
	},
	{
		name: "a member is changed without a check of rights",
		like: "a proposal of an earlier version that arrives after the upgrade",
		file: "internal/server/storage/state/apply.go",
		edits: []string{
			`if !c.Principal.wasChecked() {`,
			`if false && !c.Principal.wasChecked() {`,
		},
		foundBy: []suite{{"internal/server/storage/state", "Witness"}},
	},
	{
		name: "rights to change members are checked against old users",
		like: "a follower that is behind decides",
		file: "internal/server/api/gate/access.go",
		edits: []string{
			`if once && !byCluster(ctx) {`,
			`if false && !byCluster(ctx) {`,
		},
		foundBy: []suite{{"internal/server/api", "Principal"}},
	},
}
