package worker

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/queue"
	"github.com/kvorum/kvorum/internal/recipe/route"
)

// Enqueue adds a job with the parameters of the HTTP route, and retries for at most the time limit. After a transient
// error, the job may have been added.
//
// All attempts have the same request ID, which protects against one that arrives late. They also name the same key in the
// queue, which Enqueue adds to the parameters if they have none. At a cluster that ignores IDs, and after a cutover, only that key
// deduplicates. Each attempt gets a new position, since the key outlasts this loop.
func Enqueue(
	ctx context.Context, conn *cluster.Conn, name string, body []byte, query url.Values, limit time.Duration,
) (queue.Added, error) {
	if !query.Has("id") {
		query.Set("id", rand.Text())
		query.Set("id_ttl", (limit + time.Minute).String())
	}
	job, err := queue.ParsePut(query)
	if err == nil && len(body) > queue.JobBytesMax {
		err = route.TooLarge(queue.JobBytesMax)
	}
	if err != nil {
		return queue.Added{}, asRejection(err)
	}
	job.Body = body
	return enqueue(ctx, conn, name, job, limit)
}

// enqueue is Enqueue for a valid job with a key.
func enqueue(ctx context.Context, conn *cluster.Conn, name string, job *queuepb.Job, limit time.Duration) (added queue.Added, _ error) {
	ctx, cancel := context.WithTimeout(failover.PreferLeader(ctx), limit)
	defer cancel()
	id := rand.Text()           // the route has to recognize a repetition, which members do not report for an ID from requestid.New
	timeout := conn.Timeout / 2 // leaves time for a second attempt
	byGRPC := func() (err error) {
		added, err = queue.Enqueue(ctx, conn.Store, name, job, queue.RequestID{Text: id})
		return err
	}
	byHTTP := func() (err error) {
		header := http.Header{}
		header.Set(requestid.Header, id)
		if position := conn.Position(ctx); position.History != 0 {
			header.Set(requestid.PositionHeader, position.String())
		}
		added, err = apiclient.Call[queue.Added](ctx, conn.API, apiclient.Request{
			Method: http.MethodPost, Path: "queues/" + name, Query: queue.FormatPut(job), Body: job.Body,
			Idempotent: true, Header: header, Timeout: timeout,
		})
		return err
	}

	var retry pause.Backoff
	for isFirst := true; ; isFirst = false {
		err := send(ctx, conn, byGRPC, byHTTP)
		if isFirst && failover.Misdirected(err) {
			return added, err // the job was certainly not added
		}
		if !failover.Transient(err) || ctx.Err() != nil {
			return added, err
		}
		if errors.Is(err, context.DeadlineExceeded) { // the route makes several calls, which a slow cluster may never finish in that time
			timeout = min(2*timeout, 2*conn.Timeout)
		}
		retry.Wait(ctx)
	}
}
