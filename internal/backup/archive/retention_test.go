package archive

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Backups are made on schedule, unless manual ones come first, and pruned after each.
func TestRetention_ManualBackupsDoNotShortenTheSpan(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		keep := Retention{Count: 1 + random.IntN(6), Interval: 6 * time.Hour}
		scheduledOnly := seed%4 == 0
		began := noon.Add(time.Duration(random.Int64N(int64(keep.Interval))))
		var c Content
		for now := began; now.Sub(began) < 20*keep.Interval; {
			c.Backups = append(c.Backups, Backup{Time: now})
			made := len(c.Backups)
			old, oldest := c.expired(keep, now)
			c = c.without(func(b Backup) bool { return slices.Contains(old, b) })

			span, n := now.Sub(oldest.Time), len(c.Backups)
			if want := min(now.Sub(began), time.Duration(keep.Count-1)*keep.Interval); span < want {
				t.Fatalf("seed %d: %d backups cover %v, want %v", seed, n, span, want)
			}
			if n < min(made, keep.Count) || n > 2*keep.Count+1 || (scheduledOnly && n > keep.Count) {
				t.Fatalf("seed %d: %d backups remain with %+v", seed, n, keep)
			}
			pauses := []time.Duration{keep.Interval + time.Minute, time.Hour, time.Second, time.Second}
			if scheduledOnly {
				pauses = pauses[:1]
			}
			now = now.Add(pauses[random.IntN(len(pauses))])
		}
	}
}
