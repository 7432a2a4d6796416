package queue

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// enqueueAgainstRival adds a job while another host is always faster for a time. It returns the number of keys that this has added.
func (c client) enqueueAgainstRival(length time.Duration) int {
	rival, began := c.atNewHost(), time.Now()
	store := c.store.Client(func(call memstore.Call) error {
		if call.Writes() && time.Since(began) < length {
			time.Sleep(raceTime / 10)
			rival.put(Put{})
		}
		return call.Execute()
	})
	q := c.module.queue(name)
	before := len(c.store.Keys(q.folder(ids)))
	_, err := q.enqueue(&coord.Request{Request: httptest.NewRequest(http.MethodPost, "/", nil), Store: store}, Put{})
	c.check(err)
	return len(c.store.Keys(q.folder(ids))) - before
}

func TestEnqueue_UnderAQuotaGivesOnlyAStarvingJobAKey(t *testing.T) {
	for _, row := range []struct {
		hasQuota bool
		race     time.Duration
		keys     int
	}{{false, 0, 0}, {false, raceTime / 2, 1}, {true, raceTime / 2, 0}, {true, 2 * raceTime, 1}} {
		withQueue(t, func(t *testing.T, c client) {
			c.module.RunAt(&fakeMember{hasQuota: row.hasQuota})
			if keys := c.enqueueAgainstRival(row.race); keys != row.keys {
				t.Errorf("%+v: %d keys", row, keys)
			}
		})
	}
}

func TestEnqueue_ProxyRemembersThatTheStoreLacksTheService(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		if first, second := c.enqueueAgainstRival(raceTime/2), c.enqueueAgainstRival(raceTime/2); first != 1 || second != 0 {
			t.Errorf("the first job has %d keys, and the second %d", first, second)
		}
	})
}
