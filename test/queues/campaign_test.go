//go:build process && unix

package queues

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// Workers and producers vanish in the middle of requests and jobs, and the leader is killed again and again.
func TestCampaign_NoJobIsLost(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	jobs, kills := 600, 1
	if testenv.InCampaign() {
		jobs, kills = testenv.CampaignSize(20_000, 100_000), 10
	}
	c := cluster.Start(t, cluster.Options{Members: 3})
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute+time.Duration(jobs)*10*time.Millisecond)
	defer stop()
	// send uses any member, and abandons one request in a hundred.
	send := func(request, body string) cluster.Response {
		limit := 10 * time.Second
		if rand.N(100) == 0 {
			limit = rand.N(5 * time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		r := c.Members[rand.N(3)].User().SendContext(ctx, request, body)
		if r.Status == 0 || r.Status >= 499 {
			time.Sleep(20 * time.Millisecond)
			r.Status = 0
		}
		return r
	}

	// An acknowledgement is uncertain if it has no response: it may have been executed.
	counts := make([]struct{ confirmed, uncertain atomic.Int32 }, jobs)
	var next, delivered, late atomic.Int64
	var producers, workers sync.WaitGroup
	for range 20 {
		producers.Go(func() {
			for job := next.Add(1) - 1; job < int64(jobs); job = next.Add(1) - 1 {
				request, r := fmt.Sprintf("POST queues/q?id=%d&attempts=1000&id_ttl=1h", job), cluster.Response{}
				for ; r.Status == 0 && ctx.Err() == nil; r = send(request, fmt.Sprint(job)) {
				}
				if r.Status != 200 && r.Status != 201 {
					t.Errorf("put: %d %s", r.Status, r.Body)
					return
				}
			}
		})
	}
	work := func() {
		r := send("POST queues/q/take?wait=1s&ttl=2", "")
		if r.Status != 200 {
			return
		}
		delivered.Add(1)
		job, _ := strconv.Atoi(r.Body)
		switch fate := rand.N(1000); {
		case fate < 10:
			return // dies
		case fate < 13:
			time.Sleep(4 * time.Second) // stalls beyond its TTL
		}
		switch ack := send("DELETE "+r.Claim("q"), ""); ack.Status {
		case 204:
			counts[job].confirmed.Add(1)
		case 410:
			late.Add(1)
		default:
			counts[job].uncertain.Add(1)
		}
	}
	for range 100 {
		workers.Go(func() {
			for ctx.Err() == nil {
				work()
			}
		})
	}
	defer workers.Wait()
	defer producers.Wait()
	defer stop()

	for kill := range kills {
		for delivered.Load() < int64((kill+1)*jobs/(kills+1)) && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		c.Leader().Restart()
	}
	producers.Wait()
	empty := fmt.Sprintf(`"waiting":0,"claimed":0,"delayed":0,"dead":0,"total":%d,`, jobs)
	for r := (cluster.Response{}); !strings.Contains(r.Body, empty); r = send("GET queues/q", "") {
		time.Sleep(50 * time.Millisecond)
		if ctx.Err() != nil {
			t.Fatalf("the queue is %s, want %s", r.Body, empty)
		}
	}
	stop()
	workers.Wait()
	for job := range counts {
		if c := &counts[job]; c.confirmed.Load() > 1 || c.confirmed.Load()+c.uncertain.Load() == 0 {
			t.Errorf("job %d has %d confirmed and %d uncertain acknowledgements", job, c.confirmed.Load(), c.uncertain.Load())
		}
	}
	t.Logf("%d jobs, %d leaders killed: %d deliveries, %d late acknowledgements rejected",
		jobs, kills, delivered.Load(), late.Load())
}
