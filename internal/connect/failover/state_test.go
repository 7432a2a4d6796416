package failover

import (
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	now := time.Unix(1e9, 0)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	const second, lineageID = time.Second, 7
	for name, c := range map[string]struct {
		evidence evidence
		silence  time.Duration
		want     state
	}{
		"recent response":          {evidence{heard: now, lineageID: lineageID}, 0, working},
		"old response":             {evidence{heard: ago(2 * second), lineageID: lineageID}, 2 * second, quiet},
		"another history":          {evidence{heard: now}, 0, unrecorded},
		"recent timeout":           {evidence{heard: now, timedOut: ago(second)}, 0, stalled},
		"old timeout":              {evidence{heard: now, timedOut: ago(stallTime), lineageID: lineageID}, 0, working},
		"failed probe":             {evidence{failed: true, timedOut: now}, 0, failing},
		"failed check":             {evidence{failed: true, problem: "no leader"}, 0, unhealthy},
		"overdue probe":            {evidence{asked: ago(second), problem: "timeout"}, second, silent},
		"probe behind traffic":     {evidence{asked: ago(second), heard: now, lineageID: lineageID}, 0, working},
		"probe of a distant one":   {evidence{asked: ago(second), roundTrip: second / 4, lineageID: lineageID}, second, quiet},
		"discovered and unhealthy": {evidence{discovered: true, problem: "not checked yet"}, 0, excluded},
		"discovered and healthy":   {evidence{discovered: true, heard: now, lineageID: lineageID}, 0, working},
		"foreign":                  {evidence{foreign: true, problem: "another cluster", asked: ago(second)}, second, excluded},
	} {
		if got := judge(&c.evidence, timingOf(situation{endpoints: 3}), c.silence, lineageID, now); got != c.want {
			t.Errorf("%s: state %d, want %d", name, got, c.want)
		}
	}
}

func TestTiming_ProbesBeforeHalfOfATTLHasPassed(t *testing.T) {
	const ms = time.Millisecond
	for ttl, want := range map[time.Duration]time.Duration{0: 5000 * ms, 30000 * ms: 5000 * ms, 3000 * ms: 1500 * ms, 600 * ms: 500 * ms} {
		if got := timingOf(situation{fleet: 1000, endpoints: 3, hasHeard: true, period: ttl / 3}).idle; got != want {
			t.Errorf("TTL %v: probes every %v, want %v", ttl, got, want)
		}
	}
}

func TestTiming_WaitsForAStallOnlyAsLongAsItsLeasesAllow(t *testing.T) {
	const ms = time.Millisecond
	for ttl, want := range map[time.Duration]time.Duration{
		0: 7500 * ms, 30000 * ms: 7500 * ms, 9000 * ms: 6500 * ms, 3000 * ms: 1500 * ms, 600 * ms: 500 * ms,
	} {
		if got := timingOf(situation{fleet: 5000, endpoints: 3, hasHeard: true, period: ttl / 3}).idle; got != want {
			t.Errorf("TTL %v: probes every %v, want %v", ttl, got, want)
		}
	}
	if got := timingOf(situation{fleet: 5000, endpoints: 1}).idle; got != 5000*ms {
		t.Errorf("an only endpoint is probed every %v", got)
	}
}

func TestTiming_ANewcomerAddsNoRequestsOrConnections(t *testing.T) {
	for s, isNewcomer := range map[situation]bool{
		{endpoints: 3}:                    true,
		{endpoints: 3, hasHeard: true}:    false,
		{endpoints: 3, age: newcomerTime}: false,
		{endpoints: 1}:                    false,
	} {
		if got := timingOf(s); got.opensSpares == isNewcomer || (got.recheck >= probeTimeout) != isNewcomer {
			t.Errorf("%+v: %+v", s, got)
		}
	}
}
