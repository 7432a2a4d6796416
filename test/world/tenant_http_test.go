//go:build process

package world

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// httpFrontend uses /api/v1 through the proxy, and follows the rules of docs/guides/reliability.md.
type httpFrontend struct {
	p   *process
	web *httpClient
}

func newHTTPFrontend(p *process) httpFrontend {
	return httpFrontend{p, p.newHTTPClient(p.route(), rootUser)}
}

// httpWait is the duration of a long poll.
const httpWait = 5 * time.Second

// send repeats a request with one idempotency key after a connection error or status 502, 503 or 504.
func (f httpFrontend) send(ctx context.Context, request, body string) (reply, error) {
	repeated := []int{0, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}
	for key := rand.Text(); ; {
		attempt, cancel := context.WithTimeout(ctx, httpWait+5*time.Second)
		r, err := f.web.call(attempt, request, body, "Idempotency-Key", key)
		cancel()
		if err != nil {
			f.p.logf("%s: %v", request, err)
		}
		if err == nil || !slices.Contains(repeated, r.status) || !pause.For(ctx, 250*time.Millisecond) {
			return r, err
		}
	}
}

func (f httpFrontend) do(ctx context.Context, request, body string) error {
	_, err := f.send(ctx, request, body)
	return err
}

func (f httpFrontend) put(ctx context.Context, key string) error {
	return f.do(ctx, "PUT /api/v1/kv?key="+key, "1")
}

func (f httpFrontend) get(ctx context.Context, key string) error {
	return f.do(ctx, "GET /api/v1/kv?key="+key, "")
}

const tenancyQueue = "/api/v1/queues/" + tenancyName

func (f httpFrontend) enqueue(ctx context.Context, body string, attempts int, delay time.Duration) error {
	return f.do(ctx, fmt.Sprintf("POST %s?attempts=%d&delay=%v", tenancyQueue, attempts, delay), body)
}

func (f httpFrontend) work(running context.Context, handle func(string)) error {
	for running.Err() == nil {
		job, err := f.send(f.p.ctx, fmt.Sprintf("POST %s/take?wait=%v&ttl=%.0f", tenancyQueue, httpWait, claimTTL.Seconds()), "")
		if receipt := job.Get("Kvorum-Receipt"); err == nil && receipt != "" {
			handle(job.body)
			err = f.do(f.p.ctx, "DELETE "+tenancyQueue+"/claims/"+receipt, "")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f httpFrontend) lock(ctx context.Context, name string) (func() error, error) {
	path := "/api/v1/locks/" + name
	request := fmt.Sprintf("POST %s?ttl=%.0f&wait=%v&ticket=%s", path, ttl.Seconds(), httpWait, rand.Text())
	r, err := f.send(ctx, request, "")
	for hasStatus(err, http.StatusConflict) {
		r, err = f.send(ctx, request, "")
	}
	if err != nil {
		return nil, err
	}
	var held struct{ ID string }
	must(json.Unmarshal([]byte(r.body), &held))
	return f.keep(path+"/"+held.ID, ""), nil
}

func (f httpFrontend) register(ctx context.Context) (func() error, error) {
	path, body := "/api/v1/services/"+tenancyName+"/"+f.p.name, "addr="+f.p.address(80)
	if err := f.do(ctx, "PUT "+path, body); err != nil {
		return nil, err
	}
	return f.keep(path, body), nil
}

// keep renews a lock or an instance three times in each TTL. end deletes it, and returns the first error.
func (f httpFrontend) keep(path, body string) (end func() error) {
	ctx, cancel := context.WithCancel(f.p.ctx)
	var renewing sync.WaitGroup
	var err error
	renewing.Go(func() {
		for err == nil && pause.For(ctx, ttl/3) {
			err = f.do(f.p.ctx, "PUT "+path, body)
		}
	})
	return func() error {
		cancel()
		renewing.Wait()
		return errors.Join(err, f.do(f.p.ctx, "DELETE "+path, ""))
	}
}
