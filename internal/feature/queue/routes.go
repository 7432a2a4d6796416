package queue

import (
	"cmp"
	"context"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// The headers of a job that was taken.
const (
	HeaderReceipt = "Kvorum-Receipt"
	HeaderJob     = "Kvorum-Job"
	HeaderAttempt = "Kvorum-Attempt"

	// HeaderWaited says how long after the client's request the TTL began, at least, in milliseconds.
	HeaderWaited = "Kvorum-Waited-Ms"
)

const (
	waitMax      = time.Hour
	textBytesMax = 256
)

// Routes implements route.Module.
func (m *Module) Routes() []route.Route {
	var (
		name    = route.Text("name", "Name of the queue.")
		receipt = route.Text("receipt", "The Kvorum-Receipt header of the take response.")
		job     = route.Integer("id", "ID of the job.")
		after   = route.Integer("after", "The next field of the previous page.")

		listed = route.Integer("revision", "The revision field of the list of dead jobs. Refuse if they have changed since.")
		count  = route.Integer("count", "The remaining field of the first page of that list. Required with revision.")

		reads, writes = needs(permission.Read), needs(permission.ReadWrite)
	)
	const (
		path      = "/api/v1/queues/{name}"
		ended     = "The claim has expired or ended."
		noDeadJob = "There is no such dead job."
		changed   = "The jobs have changed since that revision."
	)
	return route.Tagged("queues", []route.Route{
		{
			Pattern: "GET /api/v1/queues", Name: "listQueues", Summary: "List the queues",
			Parameters: []route.Parameter{route.Text("after", "The last name of the previous page, if that was not complete.")},
			Serve:      m.serveList, Returns: Listing{},
		},
		{
			Pattern: "POST " + path, Name: "enqueue", Summary: "Add a job",
			Parameters: []route.Parameter{
				name,
				route.Duration("delay", "Time before the job can be taken."),
				route.Integer("attempts", "Attempts after which the job is dead; default 18."),
				route.Integer("max_length", "Reject it if the queue has this many jobs."),
				route.Text("id", "Deduplication ID."),
				route.Duration("id_ttl", "How long that ID is remembered; default 10 minutes."),
			},
			RequestHeaders: route.IdempotencyHeaders,
			Body:           route.RawBody(JobBytesMax),
			Serve:          named(m.servePut), Needs: writes, Returns: Added{},
			Headers: []route.Parameter{route.IdempotencyResult},
			Statuses: map[int]string{
				200: "An earlier request with this id or Idempotency-Key has added it.", 201: "The job was added.",
				413: "The job is larger than 256 KiB.", 429: "The limit queue-length or a quota is reached.",
				507: "The store is almost full.",
			},
		},
		{
			Pattern: "POST " + path + "/jobs", Name: "enqueueBatch", Summary: "Add many jobs",
			Parameters: []route.Parameter{name}, RequestHeaders: route.IdempotencyHeaders, Body: batchBody,
			Serve: named(m.servePutBatch), Needs: writes, Returns: batchResponse{},
			Statuses: map[int]string{
				200: "The result of each job. Some may have been refused.", 413: "There are more than 500 jobs, or more than 512 KiB.",
				429: "A quota is reached.", 507: "The store is full.",
			},
		},
		{
			Pattern: "GET " + path, Name: "getQueue", Summary: "Read the statistics of a queue",
			Parameters: []route.Parameter{name},
			Serve:      named(serveGet), Needs: reads, Returns: Info{},
		},
		{
			Pattern: "DELETE " + path, Name: "deleteQueue", Summary: "Delete a queue with all its jobs, page by page",
			Parameters: []route.Parameter{name},
			Serve:      named(serveDelete), Needs: writes, Returns: Count{},
			Statuses: map[int]string{404: "There is no such queue."},
		},
		{
			Pattern: "POST " + path + "/take", Name: "take", Summary: "Claim the oldest waiting job",
			Parameters: []route.Parameter{
				name, route.Duration("ttl", "TTL of the claim; default 30 s."), route.Wait,
				route.Text("worker", "Describes the client."),
			},
			RequestHeaders: []route.Parameter{
				route.Text("Idempotency-Key", "Unique text. A repetition with it gets the same claim, unless that has ended."),
			},
			Serve: named(m.serveTake), Needs: writes, Returns: []byte{},
			Headers: []route.Parameter{
				route.Text(HeaderReceipt, "Identifies the claim."),
				route.Integer(HeaderJob, "ID of the job."),
				route.Integer(HeaderAttempt, "Counts from 1."),
				route.Integer(HeaderWaited, "The TTL began no earlier than this long after the request."),
				route.IdempotencyResult,
			},
			Statuses: map[int]string{200: "The job.", 204: "No job is waiting.", 429: "A quota is reached."},
		},
		{
			Pattern: "GET " + path + "/claims", Name: "listClaims", Summary: "List the claimed jobs",
			Parameters: []route.Parameter{name, after},
			Serve:      named(servePage(Claimed)), Needs: reads, Returns: Page{},
		},
		{
			Pattern: "PUT " + path + "/claims/{receipt}", Name: "renewClaim", Summary: "Renew a claim",
			Parameters: []route.Parameter{
				name, receipt, route.Duration("ttl", "Defaults to the TTL with which the job was taken."),
			},
			Serve: named(m.serveRenew), Urgent: true, Needs: writes, Returns: renewed{},
			Statuses: map[int]string{410: ended},
		},
		{
			Pattern: "DELETE " + path + "/claims/{receipt}", Name: "acknowledge", Summary: "Acknowledge a job",
			Parameters: []route.Parameter{name, receipt},
			Serve:      named(serveAcknowledge), Urgent: true, Needs: writes,
			Statuses: map[int]string{204: "The job is done.", 410: ended},
		},
		{
			Pattern: "POST " + path + "/claims/{receipt}/release", Name: "releaseJob",
			Summary: "Release a job after a failure",
			Parameters: []route.Parameter{
				name, receipt,
				route.Duration("delay", "Time before the retry; the default doubles with each attempt."),
				route.Failure("error", "Why the attempt has failed."),
				route.Boolean("interrupted",
					"The job is not at fault: the attempt does not count, and the default delay is 0."),
				route.Boolean("permanent", "No further attempt can succeed: the job is dead at once."),
			},
			RequestHeaders: []route.Parameter{
				route.Text(headerStreak, "The text new after a start or a success, and otherwise this header of the last response."),
			},
			Serve: named(m.serveRelease), Urgent: true, Needs: writes, Returns: Released{},
			Headers: []route.Parameter{
				route.Text(headerStreak, "Describes the worker's failures since its last success."),
				route.Integer(headerPause, "The worker seems to be broken, and should wait this long before its next take."),
			},
			Statuses: map[int]string{410: ended},
		},
		{
			Pattern: "GET " + path + "/jobs/{id}", Name: "getJob", Summary: "Read the payload of a job",
			Parameters: []route.Parameter{name, job},
			Serve:      named(serveBody), Needs: reads, Returns: []byte{},
			Statuses: map[int]string{404: "There is no such job."},
		},
		{
			Pattern: "DELETE " + path + "/jobs/{id}", Name: "cancelJob", Summary: "Delete a waiting or delayed job",
			Parameters: []route.Parameter{name, job},
			Serve:      named(serveCancel), Needs: writes, Returns: Count{},
			Statuses: map[int]string{404: "There is no such job.", 409: "The job is claimed or dead."},
		},
		{
			Pattern: "GET " + path + "/waiting", Name: "listWaiting", Summary: "List the waiting jobs",
			Parameters: []route.Parameter{name, after},
			Serve:      named(servePage(Waiting)), Needs: reads, Returns: Page{},
		},
		{
			Pattern: "GET " + path + "/delayed", Name: "listDelayed", Summary: "List the delayed jobs",
			Parameters: []route.Parameter{name, after},
			Serve:      named(servePage(Delayed)), Needs: reads, Returns: Page{},
		},
		{
			Pattern: "GET " + path + "/dead", Name: "listDead", Summary: "List the dead jobs",
			Parameters: []route.Parameter{name, after},
			Serve:      named(servePage(Dead)), Needs: reads, Returns: Page{},
		},
		{
			Pattern: "DELETE " + path + "/dead", Name: "discardAll", Summary: "Delete all dead jobs",
			Parameters: []route.Parameter{name, listed, count},
			Serve:      named(serveDead(deleteBody)), Needs: writes, Returns: Count{},
			Statuses: map[int]string{409: changed},
		},
		{
			Pattern: "DELETE " + path + "/dead/{id}", Name: "discard", Summary: "Delete a dead job",
			Parameters: []route.Parameter{name, job, listed},
			Serve:      named(serveDead(deleteBody)), Needs: writes, Returns: Count{},
			Statuses: map[int]string{404: noDeadJob, 409: changed},
		},
		{
			Pattern: "POST " + path + "/retry", Name: "retryAll", Summary: "Retry all dead jobs",
			Parameters: []route.Parameter{name, listed, count},
			Serve:      named(serveDead(requeue)), Needs: writes, Returns: Count{},
			Statuses: map[int]string{409: changed},
		},
		{
			Pattern: "POST " + path + "/retry/{id}", Name: "retry", Summary: "Retry a dead job",
			Parameters: []route.Parameter{name, job, listed},
			Serve:      named(serveDead(requeue)), Needs: writes, Returns: Count{},
			Statuses: map[int]string{404: noDeadJob, 409: changed},
		},
	})
}

type serveFunc = func(r *route.Request, name string) (any, error)

// named returns a handler that passes the name of the queue to serve, if it is valid.
func named(serve serveFunc) func(*route.Request) (any, error) {
	return func(r *route.Request) (any, error) {
		if err := CheckName(r.PathValue("name")); err != nil {
			return nil, err
		}
		return serve(r, r.PathValue("name"))
	}
}

// Subject returns the keys of a queue.
func Subject(name string) permission.Subject {
	return permission.PrefixSubject(PrefixOf(name)).Named("--queue", name)
}

func needs(access string) func(*route.Request) []permission.Grant {
	return func(r *route.Request) []permission.Grant {
		return []permission.Grant{{Permission: access, Subject: Subject(r.PathValue("name"))}}
	}
}

func callerOf(r *route.Request) Caller { return Caller{Store: r.Store, Key: r.Caller} }

// clip shortens a text that is only for people, so that it is never a reason to reject a request.
func clip(text string) string { return clipTo(textBytesMax, text) }

func clipTo(size int, text string) string {
	return strings.ToValidUTF8(text[:min(len(text), size)], "")
}

// Count is the number of jobs that a request has changed.
type Count struct {
	Jobs int64 `json:"jobs"`
}

func (m *Module) serveList(r *route.Request) (any, error) {
	user := r.Store.User
	if user == r.Header.Get("Authorization") { // a token that does not name its user
		user = ""
	}
	within := txn.Prefix(Prefix)
	if after := r.Params.Get("after"); after != "" {
		if CheckName(after) != nil {
			return nil, kvstore.Invalid("after", "must be the name of a queue")
		}
		within.Key = txn.Prefix(PrefixOf(after)).RangeEnd
	}
	return listVisible(r.Context(), m.host.Store, r.Store, user, within, ListMax)
}

func serveGet(r *route.Request, name string) (any, error) { return Get(r.Context(), r.Store, name) }

func serveDelete(r *route.Request, name string) (any, error) {
	n, err := Delete(r.Context(), r.Store, name, nil)
	return Count{n}, err
}

// ParsePut returns a job without its bytes, from the parameters of its route.
func ParsePut(parameters url.Values) (*queuepb.Job, error) {
	r := route.Request{Params: parameters}
	delay, errDelay := r.Duration("delay", 0, 0, DelayMax)
	attempts, errAttempts := r.Int("attempts", AttemptsDefault, 1, AttemptsMax)
	length, errLength := r.Int("max_length", LengthMax, 1, LengthMax)
	keyTTL, errKeyTTL := r.Duration("id_ttl", KeyTTLDefault, time.Second, DelayMax)
	if err := cmp.Or(errDelay, errAttempts, errLength, errKeyTTL); err != nil {
		return nil, err
	}
	key := parameters.Get("id")
	if parameters.Has("id") && (key == "" || len(key) > textBytesMax) {
		return nil, kvstore.Invalid("id", "must be 1 to %d bytes long", textBytesMax)
	}
	return &queuepb.Job{Delay: int64(delay), Attempts: attempts, LengthMax: length, Key: []byte(key), KeyTtl: int64(keyTTL)}, nil
}

// formatPut is the inverse of ParsePut, for a job with a key.
func formatPut(job *queuepb.Job) url.Values {
	return url.Values{
		"delay": {time.Duration(job.Delay).String()}, "attempts": {strconv.FormatInt(job.Attempts, 10)},
		"max_length": {strconv.FormatInt(job.LengthMax, 10)}, "id": {string(job.Key)}, "id_ttl": {time.Duration(job.KeyTtl).String()},
	}
}

func requestIDOf(r *route.Request) RequestID {
	return RequestID{requestid.FromHTTP(r.Header.Get(requestid.Header)), requestid.FromHTTP(r.Header.Get(extension.PositionHeader))}
}

func (m *Module) servePut(r *route.Request, name string) (any, error) {
	job, err := ParsePut(r.Params)
	if err != nil {
		return nil, err
	}
	if job.Body, err = r.ReadBody(); err != nil {
		return nil, err
	}
	added, result, err := m.Put(r.Context(), callerOf(r), name, job, requestIDOf(r))
	if result != "" {
		r.Writer.Header().Set(extension.ResultHeader, result)
	}
	if err != nil || added.Duplicate {
		return added, err
	}
	return route.JSON(http.StatusCreated, added), nil
}

func (m *Module) serveTake(r *route.Request, name string) (any, error) {
	began := time.Now()
	ttl, errTTL := r.Duration("ttl", TTLDefault, time.Second, TTLMax)
	wait, errWait := r.Duration("wait", 0, 0, waitMax)
	if err := cmp.Or(errTTL, errWait); err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for a Unix socket
	t := Take{TTL: ttl, Wait: wait, Worker: clip(cmp.Or(r.Params.Get("worker"), host)), ID: requestIDOf(r).Text}
	t.IsRepetition = t.ID != "" && r.Header.Get(extension.RepetitionHeader) != ""
	c, err := m.takeUnmarked(r.Context(), callerOf(r), name, t)
	if c == nil {
		return nil, err
	}
	h := r.Writer.Header()
	h.Set(HeaderReceipt, c.Receipt.String())
	h.Set(HeaderJob, strconv.FormatInt(c.ID, 10))
	h.Set(HeaderAttempt, strconv.Itoa(c.Attempts))
	h.Set(HeaderWaited, strconv.FormatInt(c.Began.Sub(began).Milliseconds(), 10))
	if c.result != "" {
		h.Set(extension.ResultHeader, c.result)
	}
	h.Set("Content-Length", strconv.Itoa(len(c.Body)))
	return route.Response{Body: c.Body}, nil
}

// renewed is the response to the renewal of a claim.
type renewed struct {
	TTL int64 `json:"ttl" doc:"In seconds."`
}

func (m *Module) serveRenew(r *route.Request, name string) (any, error) {
	receipt, errReceipt := ParseReceipt(r.PathValue("receipt"))
	ttl, errTTL := r.Duration("ttl", TTLOf(receipt), time.Second, TTLMax)
	if err := cmp.Or(errReceipt, errTTL); err != nil {
		return nil, err
	}
	return renewed{TTL: txn.Seconds(ttl)}, m.Renew(r.Context(), callerOf(r), name, receipt, ttl)
}

func serveAcknowledge(r *route.Request, name string) (any, error) {
	receipt, err := ParseReceipt(r.PathValue("receipt"))
	if err != nil {
		return nil, err
	}
	return nil, Acknowledge(r.Context(), r.Store, name, receipt)
}

func (m *Module) serveRelease(r *route.Request, name string) (any, error) {
	receipt, errReceipt := ParseReceipt(r.PathValue("receipt"))
	delay, errDelay := r.Duration("delay", BackOff, 0, DelayMax)
	interrupted, errInterrupted := r.Bool("interrupted")
	permanent, errPermanent := r.Bool("permanent")
	how := Release{Delay: delay, Error: clipReason(r.Params.Get("error")), Interrupted: interrupted, Permanent: permanent}
	if err := cmp.Or(errReceipt, errDelay, errInterrupted, errPermanent, how.check()); err != nil {
		return nil, err
	}
	released, err := m.Release(r.Context(), callerOf(r), name, receipt, how)
	if err == nil {
		extendStreak(r, name, receipt.ID)
	}
	return released, err
}

// ParseID parses the ID of a job.
func ParseID(text string) (int64, error) {
	if id := queueplan.Number(text); id != 0 {
		return id, nil
	}
	return 0, kvstore.Invalid("id", "must be the number of a job")
}

func serveBody(r *route.Request, name string) (any, error) {
	id, err := ParseID(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	bytes, err := Body(r.Context(), r.Store, name, id)
	return route.Response{Body: bytes}, err
}

func serveCancel(r *route.Request, name string) (any, error) {
	id, err := ParseID(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	return Count{1}, Cancel(r.Context(), r.Store, name, id)
}

func servePage(read func(context.Context, kvstore.Store, string, int64) (Page, error)) serveFunc {
	return func(r *route.Request, name string) (any, error) {
		after, err := r.Int("after", 0, 0, queueplan.IDEnd-1)
		if err != nil {
			return nil, err
		}
		return read(r.Context(), r.Store, name, after)
	}
}

func serveDead(with disposal) serveFunc {
	return func(r *route.Request, name string) (any, error) {
		sel, err := selectionOf(r)
		if err != nil {
			return nil, err
		}
		n, err := changeDead(r.Context(), r.Store, name, sel, nil, with)
		return Count{n}, err
	}
}

func selectionOf(r *route.Request) (sel selection, err error) {
	if sel.revision, err = r.Int("revision", 0, 1, math.MaxInt64-1); err != nil {
		return sel, err
	}
	if text := r.PathValue("id"); text != "" {
		sel.id, err = ParseID(text)
		return sel, err
	}
	if r.Params.Has("revision") != r.Params.Has("count") {
		return sel, kvstore.Invalid("count", "and revision must be given together")
	}
	sel.count, err = r.Int("count", 0, 0, math.MaxInt64)
	return sel, err
}
