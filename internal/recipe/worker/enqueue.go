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
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/queue"
)

// Enqueue adds a job with the parameters of the HTTP route, and retries for at most the time limit. After a transient
// error, the job may have been added.
//
// All attempts have the same request ID, which protects against one that arrives late. They also name the same key in the
// queue, which Enqueue adds to the parameters if they have none. At a cluster that ignores IDs, only that key deduplicates.
func Enqueue(
	ctx context.Context, conn *cluster.Conn, name string, body []byte, query url.Values, limit time.Duration,
) (queue.Added, error) {
	if !query.Has("id") {
		query.Set("id", rand.Text())
		query.Set("id_ttl", (limit + time.Minute).String())
	}
	ctx, cancel := context.WithTimeout(failover.PreferLeader(ctx), limit)
	defer cancel()
	request := apiclient.Request{
		Method: http.MethodPost, Path: "queues/" + name, Query: query, Body: body, Idempotent: true, Header: http.Header{},
		Timeout: conn.Timeout / 2, // leaves time for a second attempt
	}
	// The route has to recognize a repetition, which members do not report for an ID from requestid.New.
	request.Header.Set(requestid.Header, rand.Text())
	var retry pause.Backoff
	for isFirst := true; ; isFirst = false {
		// A position is renewed for each attempt, since the key in the queue outlasts this loop.
		setPosition(ctx, conn, request.Header)
		added, err := apiclient.Call[queue.Added](ctx, conn.API, request)
		if isFirst && failover.Misdirected(err) {
			return added, err // the job was certainly not added
		}
		if !failover.Transient(err) || ctx.Err() != nil {
			return added, err
		}
		if errors.Is(err, context.DeadlineExceeded) { // the route makes several calls, which a slow cluster may never finish in that time
			request.Timeout = min(2*request.Timeout, 2*conn.Timeout)
		}
		retry.Wait(ctx)
	}
}

// positionTimeout limits the wait for a position. A load balancer without HTTP/2 may never pass one on.
const positionTimeout = time.Second

// setPosition lets the cluster reject the request if it arrives too late, wherever it was delayed.
func setPosition(ctx context.Context, conn *cluster.Conn, h http.Header) {
	ctx, cancel := context.WithTimeout(ctx, positionTimeout)
	defer cancel()
	h.Del(requestid.PositionHeader)
	if position := conn.Position(ctx); position.History != 0 {
		h.Set(requestid.PositionHeader, position.String())
	}
}
