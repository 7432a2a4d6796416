package worker

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/recipe/queue"
)

// Enqueue adds a job with the parameters of the HTTP route, and retries for at most the time limit. Unless the parameters
// have an idempotency key, it adds one to them. After a transient error, the job may have been added.
func Enqueue(
	ctx context.Context, conn *cluster.Conn, name string, body []byte, query url.Values, limit time.Duration,
) (queue.Added, error) {
	if !query.Has("id") {
		query.Set("id", rand.Text())
		query.Set("id_ttl", (limit + time.Minute).String())
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	request := apiclient.Request{
		Method: http.MethodPost, Path: "queues/" + name, Query: query, Body: body, Idempotent: true, Timeout: conn.Timeout / 2,
	}
	var retry failover.Backoff
	for {
		added, err := apiclient.Call[queue.Added](ctx, conn.API, request)
		if !failover.Transient(err) || ctx.Err() != nil {
			return added, err
		}
		retry.Wait(ctx)
	}
}
