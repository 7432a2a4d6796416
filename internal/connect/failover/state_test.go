package failover

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/pace"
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

func TestTiming_FindsASilentMemberWithinHalfOfATTL(t *testing.T) {
	for interval := pace.Interval(0); interval <= pace.IntervalMax; interval += pace.IntervalMax / 20 {
		for ttl := 2 * time.Second; ttl <= time.Minute; ttl += time.Second {
			for _, endpoints := range []int{1, 3} {
				s := situation{interval: interval, ttl: ttl, endpoints: endpoints, hasHeard: true}
				if silence := timingOf(s).idle + overdueBase; silence > min(ttl/2, 5*time.Second) {
					t.Errorf("%+v: after %v", s, silence)
				}
			}
		}
	}
}

func TestTiming_SendsNoProbeBetweenHeartbeats(t *testing.T) {
	for _, interval := range []pace.Interval{pace.Interval(time.Second), pace.IntervalMax} {
		s := situation{interval: interval, ttl: 10 * time.Second, endpoints: 3, hasHeard: true}
		if idle := timingOf(s).idle; idle <= interval.Duration()+interval.Gather() {
			t.Errorf("%+v: a probe after %v", s, idle)
		}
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
