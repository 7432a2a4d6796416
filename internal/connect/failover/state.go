package failover

import "time"

// evidence is what a pool has observed at an endpoint. The rest of the package only records it; the functions of this file
// draw the conclusions, and read no clock.
type evidence struct {
	heard     time.Time // when a call or probe last succeeded
	slowed    time.Time // when a write with an ID last succeeded after more than probeDelay
	committed time.Time // when such a write last succeeded, however quickly, within slowMemory of that
	timedOut  time.Time // when a call last reached its deadline

	// From probes, and from the heartbeats that replace them.
	passed    time.Time     // when it was last shown to work
	asked     time.Time     // since when probes have had no response; zero if the last one has had one
	failed    bool          // it has failed the last probe, or has rejected a call since for a reason that lasts
	refused   bool          // a member has responded to the last probe that it cannot serve
	down      time.Time     // the time of that response, if the member had no leader or was returning from a silence
	recovered time.Time     // when a probe last passed after such a response
	overtaken time.Time     // when a health check last remained without a response, although a later one passed
	roundTrip time.Duration // a decaying maximum of the durations of health checks
	lineageID uint64        // the history ID in the last position that it has reported; 0 if it ignores request IDs
	reported  time.Time     // when it last passed or returned a position
	isProxy   bool          // the last response had extension.ProxyTrailer

	// From the checks of a proxy.
	discovered bool   // its address was not configured
	foreign    bool   // it belongs to another cluster
	problem    string // why it has not passed the last check; empty if it has, or is never checked
}

func (e *evidence) isHealthy() bool { return e.problem == "" }

// lastSignFor returns when the endpoint was last shown to work, for a call that was sent at a time.
//
// In a busy cluster many writes take long enough to cause a probe, although their predecessors have just shown more than a probe can.
// So there each write counts as one. While all writes are quick they do not, since a client that needs no probes notices a failure sooner.
// Nor does a write count for the calls that it has overtaken, which a balancer may have sent to another member.
func (e *evidence) lastSignFor(sent time.Time) time.Time {
	if e.committed.After(e.passed) && !sent.Before(e.committed) {
		return e.committed
	}
	return e.passed
}

// slowMemory is how long a cluster counts as busy after a slow write.
const slowMemory = 2 * time.Second

// recordCommit records the success of a write with an ID.
func (e *evidence) recordCommit(sent, now time.Time) {
	if now.Sub(sent) > probeDelay {
		e.slowed = now
	}
	if now.Sub(e.slowed) < slowMemory {
		e.committed = now
	}
}

// state is a pool's judgment of an endpoint. Lower is better.
type state int

const (
	working    state = iota
	quiet            // nothing speaks against it, but it has not responded recently
	unrecorded       // it has not reported the cluster's history ID, so a write there could not be repeated
	stalled          // a call has timed out. A member passes probes even if its disk hangs
	failing          // it is unreachable, has no leader, is catching up or is a learner
	unhealthy        // it has not passed the proxy's check, but can explain that to a caller
	silent           // a probe is overdue, and nothing else arrives either
	excluded         // it may belong to another cluster, so it receives only pinned calls
)

// stallTime is how long an endpoint is avoided after a timeout.
const stallTime = 20 * time.Second

// judge returns the state of an endpoint. silence is the time since anything has arrived on its connection, and lineageID is the
// ID in the pool's position.
func judge(e *evidence, t timing, silence time.Duration, lineageID uint64, now time.Time) state {
	switch limit := min(e.probeLimit(), t.overdueMax); {
	case !e.isHealthy() && (e.discovered || e.foreign):
		return excluded
	case !e.asked.IsZero() && now.Sub(e.asked) >= limit && silence >= limit: // otherwise the probe is queued behind other traffic
		return silent
	case !e.isHealthy():
		return unhealthy
	case e.failed:
		return failing
	case now.Sub(e.timedOut) < stallTime:
		return stalled
	case lineageID != 0 && e.lineageID != lineageID:
		return unrecorded
	case now.Sub(e.heard) > time.Second+t.slack:
		return quiet
	}
	return working
}

const (
	// A probe is overdue after overdueBase and roundTrips round trips. A new connection needs that many.
	overdueBase  = 500 * time.Millisecond
	roundTrips   = 4
	roundTripMax = 2 * time.Second

	// writeLimit is longer than a member holds a call that it hands back, and than the pool needs to leave a frozen member.
	writeLimit = 1500 * time.Millisecond

	// promptBase suits an operation with several calls and one deadline. Five calls take at most 2.5 s, even if each
	// of them is lost twice.
	promptBase = 200 * time.Millisecond

	// eventBase is no multiple of probeInterval. Otherwise a balancer that takes its members in turn could send each new
	// stream to the same one.
	eventBase = 750 * time.Millisecond

	// lossMemory is how long a lost or refused health check shortens the limits of calls.
	lossMemory = 10 * time.Second
)

// probeLimit returns the time after which a probe is overdue.
func (e *evidence) probeLimit() time.Duration { return overdueBase + roundTrips*e.roundTrip }

// An expectation says what the response to a call depends on.
type expectation int

const (
	anEvent expectation = iota // a watch, or an HTTP request, which may be a long poll
	aSlot                      // an admission slot, or the report that the call is waiting for one
	aRead                      // a read or a renewal
	aCommit                    // a write
)

// callLimit returns the time after which a call is overdue, or false if it may take any time.
//
// A read may be long, and a watch may be silent, so their duration alone means nothing. They have a limit only while the
// endpoint passes some health checks and not others, since it may treat calls alike. A write has one at any member, because it
// can also be lost between two members. A proxy sends those hedges itself. Hedges from its client would only do harm: if the proxy
// finally rejected a write that it has held, as in a cutover, the client could not tell whether a hedge was executed.
func (e *evidence) callLimit(awaits expectation, t timing, now time.Time) (_ time.Duration, exists bool) {
	loses := now.Sub(e.overtaken) < lossMemory
	holds := now.Sub(e.recovered) < lossMemory && t.hedgesAfterRefusal // a member without a leader holds calls
	limit := promptBase + roundTrips*e.roundTrip
	switch {
	case awaits == anEvent:
		return eventBase + roundTrips*e.roundTrip, loses
	case awaits == aSlot:
		return eventBase + roundTrips*e.roundTrip, loses || holds
	case awaits == aRead:
		return limit, loses || holds
	case e.isProxy && !loses:
		return 0, false
	case loses || holds:
		return min(limit, writeLimit), true
	}
	return writeLimit, true
}
