package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/test/linear"
)

// sendAPI leaves the revision of a read at 0, since the response has none. It sends a swap as a read of the ETag and a
// conditional put.
func (s script) sendAPI(ctx context.Context, o *linear.Operation) error {
	path, headers := "/api/v1/kv?key="+o.Key, []string{"Idempotency-Key", o.Value}
	if o.Kind != linear.Put {
		r, err := s.call(ctx, "GET "+path, "")
		if err != nil && !hasStatus(err, http.StatusNotFound) {
			return err
		}
		if o.Kind == linear.Get || r.body != o.Old {
			o.Seen, o.SeenAt = r.body, atoi(r.Get("Kvorum-Revision"))
			return nil
		}
		if o.Old == "" {
			headers = append(headers, "If-None-Match", "*")
		} else {
			headers = append(headers, "If-Match", r.Get("ETag"))
		}
	}
	var result struct{ Revision int64 }
	err := s.callJSON(ctx, "PUT "+path, o.Value, &result, headers...)
	o.Revision, o.Done = result.Revision, err == nil && o.Kind == linear.Swap
	return err
}

func (s script) lockAPI(ctx context.Context) (grant, func(context.Context), error) {
	var held struct {
		ID     string
		Token  int64
		Waited time.Duration `json:"waited_ms"`
	}
	const path = "/api/v1/locks/" + lockName
	sent := time.Now()
	if err := s.callJSON(ctx, fmt.Sprintf("POST %s?ttl=%.0f&wait=20s", path, ttl.Seconds()), "", &held); err != nil {
		return grant{}, func(context.Context) {}, err
	}
	send := func(ctx context.Context, method string) error {
		_, err := s.call(ctx, method+" "+path+"/"+held.ID, "")
		return err
	}
	g := grant{held.Token, sent.Add(held.Waited * time.Millisecond), func(ctx context.Context) error { return send(ctx, "PUT") }}
	return g, func(ctx context.Context) { _ = send(ctx, "DELETE") }, nil // otherwise the lock expires
}

const queuePath = "/api/v1/queues/" + queueName

// enqueue adds jobs, and repeats a request that fails with the same idempotency key.
func (s script) enqueue(ctx context.Context) {
	w := s.w
	w.repeat(ctx, 2*time.Second, func(*rand.Rand) {
		body, era := w.newName("job"), w.era.Load()
		w.jobs.withHeader.Add(1)
		var job struct{ ID int64 }
		send := func() error {
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			return s.callJSON(ctx, "POST "+queuePath+"?attempts=1000", body, &job, "Idempotency-Key", body)
		}
		err := send()
		for err != nil && w.era.Load() == era && pause.For(ctx, time.Second) {
			err = send()
		}
		w.jobs.enqueued(body, job.ID, err == nil, w.outlasts(era))
	})
}

// work takes jobs. It completes most, releases some, and forgets others.
func (s script) work(ctx context.Context) {
	s.w.repeat(ctx, time.Second, func(random *rand.Rand) {
		job, err := s.call(ctx, fmt.Sprintf("POST %s/take?wait=5s&ttl=%.0f", queuePath, ttl.Seconds()), "")
		if err != nil || job.Get("Kvorum-Receipt") == "" {
			return
		}
		claim := queuePath + "/claims/" + job.Get("Kvorum-Receipt")
		request := pick(random, []string{"DELETE " + claim, "DELETE " + claim, "PUT " + claim, "POST " + claim + "/release?delay=1"})
		s.w.jobs.delivered(job.body, atoi(job.Get("Kvorum-Job")), strings.HasPrefix(request, "DELETE"))
		_, _ = s.call(ctx, request, "") // otherwise the claim expires
	})
}
