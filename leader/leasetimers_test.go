package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/kvorum/kvorum/state"
)

// A checkpoint of an earlier lease with the same id may be applied after the new one was granted.
func TestLeaseTimers_ClearACheckpointOfAnEarlierLease(t *testing.T) {
	c := newLeaseTimers(time.Minute)
	granted := state.Lease{ID: 7, Granted: 3600, Since: 12}
	c.observe(0, []state.LeaseChange{{Lease: granted, New: true}})
	granted.Remaining = 10
	c.observe(0, []state.LeaseChange{{Lease: granted}})
	if d, _ := c.takeDue(0, 10); !slices.Equal(d.checkpoints, []checkpoint{{id: 7}}) {
		t.Errorf("proposes %v", d.checkpoints)
	}

	// It proposes its own once, and keeps that.
	c = newLeaseTimers(time.Minute)
	granted.Remaining = 0
	c.observe(0, []state.LeaseChange{{Lease: granted, New: true}})
	if d, _ := c.takeDue(time.Minute, 10); len(d.checkpoints) != 1 {
		t.Fatalf("proposes %v", d.checkpoints)
	}
	granted.Remaining = 3540
	c.observe(time.Minute, []state.LeaseChange{{Lease: granted}})
	if d, _ := c.takeDue(time.Minute, 10); len(d.checkpoints) != 0 {
		t.Errorf("proposes %v", d.checkpoints)
	}
}

func TestLeaseTimers_WaitForRenewalsThatAreOnTheirWay(t *testing.T) {
	const ttl, step = 10 * time.Second, 10 * time.Millisecond
	for name, test := range map[string]struct {
		clients  int
		renews   func(client int, now time.Duration) bool
		from, to time.Duration // when the abandoned lease must expire
	}{
		"timely renewals": {
			1000, func(i int, now time.Duration) bool { return now%(ttl/2) == time.Duration(i/2)*step }, 35 * time.Second, 35 * time.Second,
		},
		"clients that always renew at the last moment": {
			1000, func(i int, now time.Duration) bool { return now%(9*time.Second) == time.Duration(i%900)*step }, 35 * time.Second, 35 * time.Second,
		},
		"one client with many leases that pauses once": {
			1000, func(_ int, now time.Duration) bool { return returning(0)(0, now) }, 35 * time.Second, 35 * time.Second,
		},
		"a fleet that returns over 30 s": {
			3000, returning(step), 55 * time.Second, 70 * time.Second,
		},
		"a fleet that returns over 100 s": {
			2000, returning(5 * step), 95 * time.Second, 95 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLeaseTimers(time.Hour)
			grant := func(now time.Duration, id int) {
				c.observe(now, []state.LeaseChange{{Lease: state.Lease{ID: state.LeaseID(id), Granted: 10}, New: true}})
			}
			for i := range test.clients {
				grant(0, i)
			}
			abandoned := state.LeaseID(test.clients)
			for now := time.Duration(0); now <= test.to; now += step {
				if now == 25*time.Second {
					grant(now, int(abandoned))
				}
				for i := range test.clients {
					if test.renews(i, now) {
						c.renew(now, c.byID[state.LeaseID(i)])
					}
				}
				d, _ := c.takeDue(now, 10_000)
				if slices.Contains(d.expired, expiredLease{id: abandoned}) && now >= test.from {
					return
				}
				if len(d.expired) > 0 && now < time.Minute {
					t.Fatalf("%d leases have expired after %v", len(d.expired), now)
				}
			}
			t.Errorf("the abandoned lease has outlasted %v", test.to)
		})
	}
}

// returning describes clients that renew every second until an overload begins at 20 s. From 29 s on, one resumes at each interval.
func returning(interval time.Duration) func(client int, now time.Duration) bool {
	return func(client int, now time.Duration) bool {
		back := 29*time.Second + time.Duration(client)*interval
		return (now <= 20*time.Second && now%time.Second == 0) || (now >= back && (now-back)%time.Second == 0)
	}
}
