package leader

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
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

func TestLeaseTimers_IgnoreTheHabitsOfOtherClients(t *testing.T) {
	const clients, step = 1000, 10 * time.Millisecond
	const granted, expires = 25 * time.Second, 35 * time.Second // of the abandoned lease
	random := rand.New(rand.NewPCG(1, 0))
	for name, pause := range map[string]func() time.Duration{
		"timely":             func() time.Duration { return 3 * time.Second },
		"at the last moment": func() time.Duration { return 9 * time.Second },
		"irregular":          func() time.Duration { return 7*time.Second + time.Duration(random.IntN(200))*step },
	} {
		c := newLeaseTimers(time.Hour)
		due := map[time.Duration][]state.LeaseID{granted: {clients}}
		for id := range state.LeaseID(clients) {
			due[time.Duration(id)*step] = []state.LeaseID{id}
		}
		for now := time.Duration(0); now <= expires; now += step {
			for _, id := range due[now] {
				c.update(now, state.Lease{ID: id, Granted: 10})
				c.renew(now, c.byID[id])
				if next := now + pause(); id != clients {
					due[next] = append(due[next], id)
				}
			}
			var want []expiredLease
			if now == expires {
				want = []expiredLease{{id: clients}}
			}
			if d, _ := c.takeDue(now, 10_000); !slices.Equal(d.expired, want) || d.postponed > 0 {
				t.Fatalf("%s: after %v, %v have expired and %d were postponed", name, now, d.expired, d.postponed)
			}
		}
	}
}

func TestLeaseTimers_CountAPostponedExpiryOnce(t *testing.T) {
	c := newLeaseTimers(time.Hour)
	c.update(0, state.Lease{ID: 1, Granted: 10})
	c.update(0, state.Lease{ID: 2, Granted: 10})
	var postponed uint64
	for now := time.Second; now < 20*time.Second; now += time.Second {
		c.slowUntil = now + time.Second
		c.renew(now, c.byID[2])
		d, _ := c.takeDue(now, 10)
		postponed += d.postponed
	}
	if d, _ := c.takeDue(20*time.Second, 10); postponed != 1 || len(d.expired) != 1 {
		t.Errorf("%d expiries were postponed, and then %v expired", postponed, d.expired)
	}
}
