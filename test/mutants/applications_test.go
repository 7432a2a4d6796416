package mutants

// applicationMutants are mistakes in queues, locks, services and releases that only one test finds.
var applicationMutants = []mutant{
	// Queues.
	{
		name: "the finder trusts a part of the claims",
		like: "after jobs were deleted by hand, two workers get the same job",
		file: "internal/feature/queue/queueplan/find.go",
		edits: []string{
			`id > known ||`,
			`known < 0 ||`,
		},
		foundBy: []suite{{"internal/feature/queue/queueplan", "^TestFinder_PassesOverClaimsThatItHasNotRead$"}},
	},
	{
		name: "a host trusts its cursor",
		like: "at etcd, a released job is never taken again",
		file: "internal/feature/queue/queueplan/find.go",
		edits: []string{
			`f.search(below, lower)`,
			`f.search(below, Reading{{}, {}, {}})`,
		},
		foundBy: []suite{{"test/queues", "^TestQueue_TakesOldestFreeJob$/etcd"}},
	},
	{
		name: "a renewal uses the default TTL",
		like: "a job with a long TTL runs twice",
		file: "internal/feature/queue/service.go",
		edits: []string{
			`receipt, TTLOf(receipt)))`,
			`receipt, TTLDefault))`,
		},
		foundBy: []suite{{"test/queues", "^TestWorker_RenewsItsClaimWithItsOwnTTL$"}},
	},
	{
		name: "a worker does not renew a claim that arrives late",
		like: "a worker on a slow network runs no job",
		file: "internal/feature/queue/worker/worker.go",
		edits: []string{
			`sent.Sub(j.claimed) > w.TTL/4 &&`,
			`false &&`,
		},
		foundBy: []suite{{"test/queues", "^TestWorker_RenewsAClaimThatArrivesLate$"}},
	},

	// Locks, and the tenure that they share with claims.
	{
		name: "a late response moves the deadline back",
		like: "a holder stops although its renewals succeed",
		file: "internal/connect/tenure/tenure.go",
		edits: []string{
			`if sent.After(t.mu.renewed) {`,
			`if true {`,
		},
		foundBy: []suite{{"internal/connect/tenure", "^TestDeadline_IgnoresARenewalThatOthersHaveOvertaken$"}},
	},
	{
		name: "TE1: the deadline has no margin for clocks",
		like: "a holder with a slow clock works beside its successor",
		file: "internal/connect/tenure/tenure.go",
		edits: []string{
			`t.ttl - t.ttl/20 - killTime`,
			`t.ttl - killTime`,
		},
		foundBy: []suite{{"internal/connect/tenure", "^TestDeadline_AllowsForAFasterClockAtTheStore$"}},
	},
	{
		name: "each heartbeat confirms a lock",
		like: "a holder whose lease has ended keeps working",
		file: "internal/feature/lock/hold.go",
		edits: []string{
			`if r.Intact {`,
			`if true {`,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestHold_IsExtendedOnlyByHeartbeatsThatHaveRenewedIt$"}},
	},
	{
		name: "the first TTL counts from the return of Acquire",
		like: "a holder on a slow network works beside its successor",
		file: "internal/feature/lock/hold.go",
		edits: []string{
			`tenure.Keep(g.TTL, g.Renewed,`,
			`tenure.Keep(g.TTL, time.Now(),`,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestHold_CountsItsTTLFromBeforeASlowResponse$"}},
	},
	{
		name: "the renewal of an expired lease counts as confirmed",
		like: "a holder whose watch fails never stops",
		file: "internal/feature/lock/hold.go",
		edits: []string{
			`err == nil && ttl == 0`,
			`err == nil && ttl < 0`,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestHold_NoticesARevocationWithoutItsWatch$"}},
	},
	{
		name: "heartbeats renew a lock after its release",
		like: "a failed release blocks the lock until its process ends",
		file: "internal/feature/lock/hold.go",
		edits: []string{
			`defer drop()`,
			`_ = drop`,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestRelease_EndsTheHeartbeatsEvenIfItFails$"}},
	},
	{
		name: "a waiter decides on a fragment",
		like: "a waiter that was deleted with the holder gets the lock",
		file: "internal/feature/lock/acquire.go",
		edits: []string{
			`r.Fragment ||`,
			``,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestAcquire_WaiterThatIsDeletedInALaterFragmentDoesNotHold$"}},
	},
	{
		name: "a fenced write checks the holder only beforehand",
		like: "a former holder overwrites the data of its successor",
		file: "internal/feature/lock/routes.go",
		edits: []string{
			`txn.Created(holder, fence.Token)`,
			`txn.Created(holder+"?", 0)`,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestRoutes_RejectAFencedWriteWhoseLockEndsOnItsWay$"}},
	},
	{
		name: "waited_ms counts until the response",
		like: "a library works beyond its lease",
		file: "internal/feature/lock/routes.go",
		edits: []string{
			`g.Renewed.Sub(began)`,
			`time.Since(began)`,
		},
		foundBy: []suite{{"internal/feature/lock", "^TestRoutes_ReportAWaitThatEndsWhenTheTTLBegins$"}},
	},

	// Services.
	{
		name: "the fast path ignores a new address",
		like: "traffic goes to the former address",
		file: "internal/feature/services/renewal.go",
		edits: []string{
			`r.Addr == reg.Addr &&`,
			``,
		},
		foundBy: []suite{{"internal/feature/services", "^TestFastPath_WritesEachChange$"}},
	},
	{
		name: "the fast path ignores a failure",
		like: "an unhealthy instance keeps its traffic",
		file: "internal/feature/services/renewal.go",
		edits: []string{
			`r.Failing == reg.Failing &&`,
			``,
		},
		foundBy: []suite{{"internal/feature/services", "^TestFastPath_WritesEachChange$"}},
	},
	{
		name: "the fast path never renews the record",
		like: "a healthy instance is rejected after five minutes",
		file: "internal/feature/services/renewal.go",
		edits: []string{
			`age >= recordRenewal ||`,
			``,
		},
		foundBy: []suite{{"internal/feature/services", "^TestFastPath_RenewsTheRecordToo$"}},
	},
	{
		name: "the fast path trusts a stale catalog",
		like: "a drained instance is reported as passing",
		file: "internal/feature/services/renewal.go",
		edits: []string{
			`|| m.stale.Load()`,
			``,
		},
		foundBy: []suite{{"internal/feature/services", "^TestFastPath_DoesNotRelyOnAStaleCatalog$"}},
	},
	{
		name: "a busy stream of renewals is never closed",
		like: "a revoked token keeps an instance alive",
		file: "internal/feature/services/renewal.go",
		edits: []string{
			`p.generation++`,
			``,
		},
		foundBy: []suite{{"internal/feature/services", "^TestStreams_DoNotReuseAStreamThatWasInUseWhenTheOthersWereClosed$"}},
	},
	{
		name: "a new TTL keeps the former lease",
		like: "an instance expires between its heartbeats",
		file: "internal/feature/services/registry.go",
		edits: []string{
			`&& old.TTL == next.TTL`,
			``,
		},
		foundBy: []suite{{"internal/feature/services", "^TestHeartbeat_AppliesANewTTL$"}},
	},
	{
		name: "an uncertain write revokes its leases",
		like: "a lost response removes a healthy instance",
		file: "internal/feature/services/registry.go",
		edits: []string{
			`case kvstore.Denied(err):`,
			`case err != nil:`,
		},
		foundBy: []suite{{"internal/feature/services", "^TestHeartbeat_KeepsTheInstanceIfItsResponseIsLost$"}},
	},
	{
		name: "a heartbeat does not compare the drain mark",
		like: "a drained instance gets traffic",
		file: "internal/feature/services/registry.go",
		edits: []string{
			`c.txn.Compare = append(c.txn.Compare, txn.Modified(key, pair.GetModRevision()))`,
			`if kind(i) == markKey { key, pair = key+"?", nil }; c.txn.Compare = append(c.txn.Compare, txn.Modified(key, pair.GetModRevision()))`,
		},
		foundBy: []suite{{"internal/feature/services", "^TestHeartbeat_ObeysADrainBetweenItsReadAndItsWrite$"}},
	},
	{
		name: "a failing instance keeps renewing its endpoint",
		like: "an unhealthy instance that cannot write keeps its traffic",
		file: "internal/feature/services/registrar/agent.go",
		edits: []string{
			`if r.Failing != "" {`,
			`if false {`,
		},
		foundBy: []suite{{"test/services", "^TestRegister_LetsAnUnhealthyInstanceExpireIfItCannotWrite$"}},
	},

	// Releases.
	{
		name: "a plan from before another release is published",
		like: "machines get a combination that nobody has reviewed",
		file: "internal/feature/release/publisher/publish.go",
		edits: []string{
			`b.HeadRevision > p.Revision`,
			`false`,
		},
		foundBy: []suite{{"internal/feature/release/publisher", "^TestPublish_RejectsAPlanFromBeforeAnotherRelease$"}},
	},
	{
		name: "an interrupt ends a promotion",
		like: "the folder keeps a part of a release",
		file: "internal/feature/release/publisher/publish.go",
		edits: []string{
			`p.write(context.WithoutCancel(ctx),`,
			`p.write(ctx,`,
		},
		foundBy: []suite{{"internal/feature/release/publisher", "^TestPublish_FinishesWritingTheFolderAfterAnInterrupt$"}},
	},
	{
		name: "the author is not checked after the last stage",
		like: "a deleted user promotes a release",
		file: "internal/feature/release/publisher/publish.go",
		edits: []string{
			`err = cmp.Or(p.authorize(), err); `,
			``,
		},
		foundBy: []suite{{"internal/feature/release/publisher", "^TestPublish_ChecksItsAuthorAfterTheLastStage$"}},
	},
	{
		name: "failed releases displace the previous one",
		like: "no rollback is possible after many retries",
		file: "internal/feature/release/publisher/retention.go",
		edits: []string{
			`&& number != l.Records[l.Current].Previous`,
			``,
		},
		foundBy: []suite{{"internal/feature/release/publisher", "^TestRollback_ReachesThePreviousReleaseAfterManyFailures$"}},
	},
	{
		name: "a stage without machines passes",
		like: "draining the canary sends an untested release to all machines",
		file: "internal/feature/release/publisher/stager.go",
		edits: []string{
			`selected == 0`,
			`selected < 0`,
		},
		foundBy: []suite{{"internal/feature/release/publisher", "^TestRollout_FailsIfAllItsMachinesAreDrained$"}},
	},
	{
		name: "each health check of a candidate has a grace",
		like: "a service that keeps crashing confirms its release",
		file: "internal/feature/release/subscriber/health.go",
		edits: []string{
			`s.IsCandidate() && t.hasPassed`,
			`false`,
		},
		foundBy: []suite{{"internal/feature/release/publisher", "^TestRollout_GrantsNoGraceAfterACheckHasPassed$"}},
	},
}
