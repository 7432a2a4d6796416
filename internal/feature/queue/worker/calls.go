package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// send makes a request by gRPC, or by HTTP where that service is missing.
func send(ctx context.Context, conn *cluster.Conn, byGRPC, byHTTP func() error) error {
	if conn.PrefersGRPC(ctx) {
		if err := byGRPC(); !queue.LacksService(err) {
			return asRejection(err)
		}
		conn.NoteLackOfService()
	}
	return byHTTP()
}

// sendLongPoll is send for a request that waits. It uses HTTP, which has a connection for each request, if many are waiting already.
func sendLongPoll(ctx context.Context, conn *cluster.Conn, byGRPC, byHTTP func() error) error {
	if end, ok := conn.AdmitLongPoll(); ok {
		defer end()
	} else if err := byHTTP(); !lacksRoute(err) {
		return err
	}
	return send(ctx, conn, byGRPC, byHTTP)
}

// urgent returns a context whose gRPC calls a server admits even if the program's large writes have used up the memory of their
// connection. Otherwise those could delay a renewal until its claim has expired.
func urgent(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, extension.UrgentHeader, "true")
}

// A takeID identifies the attempts of one take, so that a claim whose response is lost is delivered to the next attempt.
type takeID struct {
	text         string
	isRepetition bool // an attempt has ended without a result
}

// take makes one attempt. It returns nil if no job is waiting.
func (w *Worker) take(ctx context.Context, id *takeID, wait time.Duration) (j *Job, _ error) {
	if !id.isRepetition {
		id.text = requestid.New()
	}
	ctx = urgent(failover.PreferLeader(ctx))
	timeout := wait + w.Conn.Timeout
	byGRPC := func() error {
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, requestid.Header, id.text), timeout)
		defer cancel()
		if id.isRepetition {
			ctx = metadata.AppendToOutgoingContext(ctx, extension.RepetitionHeader, "1")
		}
		sent := time.Now()
		r, err := queuepb.NewQueuesClient(w.Conn.Store.Conn).Take(ctx, &queuepb.TakeRequest{
			Queue: w.Queue, Worker: &queuepb.Worker{Ttl: int64(w.TTL), Name: w.name}, Wait: int64(wait),
		})
		if r.GetReceipt() != "" {
			j = &Job{ID: r.Id, Attempt: r.Attempt, Body: r.Body, receipt: r.Receipt, claimed: sent.Add(time.Duration(r.Waited))}
		}
		return err
	}
	byHTTP := func() error {
		header := http.Header{}
		header.Set(requestid.Header, id.text)
		if id.isRepetition {
			header.Set(extension.RepetitionHeader, "1")
		}
		r, err := w.Conn.API.Do(ctx, apiclient.Request{
			Method: http.MethodPost, Path: "queues/" + w.Queue + "/take", Timeout: timeout,
			Query:      url.Values{"ttl": {w.TTL.String()}, "wait": {wait.String()}, "worker": {w.name}},
			Header:     header,
			Idempotent: !w.Drain, // where the ID is ignored, a claim whose response is lost expires
		})
		if err != nil || r.Status == http.StatusNoContent {
			return err
		}
		number := func(header string) int64 {
			n, _ := strconv.ParseInt(r.Header.Get(header), 10, 64)
			return n
		}
		j = &Job{
			ID: number(queue.HeaderJob), Attempt: number(queue.HeaderAttempt), Body: r.Body, receipt: r.Header.Get(queue.HeaderReceipt),
			claimed: r.Sent.Add(time.Duration(number(queue.HeaderWaited)) * time.Millisecond),
		}
		return nil
	}
	request := send
	if wait > 0 {
		request = sendLongPoll
	}
	err := request(ctx, w.Conn, byGRPC, byHTTP)
	id.isRepetition = failover.Transient(err) || (err != nil && ctx.Err() != nil)
	return j, err
}

// onClaim sends a request that concerns the claim of a job. It returns tenure.ErrGone if that has ended.
func (w *Worker) onClaim(
	ctx context.Context, j *Job, byGRPC func(context.Context, queue.Receipt) error, byHTTP apiclient.Request,
) (r apiclient.Response, _ error) {
	ctx = urgent(failover.PreferLeader(ctx))
	byHTTP.Timeout = min(w.Conn.Timeout, w.TTL/3) // leaves time for another member before the claim expires
	err := send(ctx, w.Conn, func() error {
		receipt, err := queue.ParseReceipt(j.receipt)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, byHTTP.Timeout) // the pool then avoids that member
		defer cancel()
		return byGRPC(ctx, receipt)
	}, func() (err error) {
		byHTTP.Path, byHTTP.Idempotent = "queues/"+w.Queue+"/claims/"+j.receipt+byHTTP.Path, true
		r, err = w.Conn.API.Do(ctx, byHTTP)
		return err
	})
	if isGone(err) {
		err = tenure.ErrGone
	}
	return r, err
}

func (w *Worker) renew(ctx context.Context, j *Job) error {
	_, err := w.onClaim(ctx, j, func(ctx context.Context, _ queue.Receipt) error {
		r, err := queuepb.NewQueuesClient(w.Conn.Store.Conn).Renew(ctx, &queuepb.RenewRequest{Queue: w.Queue, Receipt: j.receipt})
		if r.GetGone() {
			return queue.ErrClaimGone
		}
		return err
	}, apiclient.Request{Method: http.MethodPut})
	return err
}

func (w *Worker) acknowledge(ctx context.Context, j *Job) error {
	_, err := w.onClaim(ctx, j, func(ctx context.Context, r queue.Receipt) error {
		return queue.Acknowledge(ctx, w.Conn.Store, w.Queue, r)
	}, apiclient.Request{Method: http.MethodDelete})
	return err
}

func (w *Worker) release(ctx context.Context, j *Job, how queue.Release) (released queue.Released, _ error) {
	query := url.Values{"error": {how.Error[:min(len(how.Error), queue.ReasonBytesMax)]}}
	if how.Delay != queue.BackOff {
		query.Set("delay", how.Delay.String())
	}
	if how.Interrupted {
		query.Set("interrupted", "true")
	}
	if how.Permanent {
		query.Set("permanent", "true")
	}
	r, err := w.onClaim(ctx, j, func(ctx context.Context, r queue.Receipt) (err error) {
		released, err = queue.ReleaseAt(ctx, w.Conn.Store, w.Queue, r, how)
		return err
	}, apiclient.Request{Method: http.MethodPost, Path: "/release", Query: query})
	if len(r.Body) > 0 {
		err = cmp.Or(err, json.Unmarshal(r.Body, &released))
	}
	return released, err
}
