package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// Limits of the HTTP API.
const (
	textBytesMax  = 1024
	valueBytesMax = 1 << 20 // size limit for the value of a fenced write
	ttlMax        = 24 * time.Hour
	waitMax       = time.Hour
)

// Routes implements route.Module.
func (m *Module) Routes() []route.Route {
	var (
		name   = route.Text("name", "Name of the lock. Write a slash as %2F.")
		holder = route.Text("id", "ID from the response that granted the lock.")
		fenced = []route.Parameter{
			route.Text("key", "Key to change.").Required(),
			route.Text("fence", "LOCK:TOKEN, the fence field of the grant.").Required(),
		}
		fencedHeaders  = slices.Concat(route.IdempotencyHeaders, txn.Conditions)
		fencedStatuses = map[int]string{200: "The key was changed.", 412: "The token does not hold the lock, or a condition is false."}
	)
	const lost, tooManyWaiters = "The lock was lost.", "The limit lock-waiters or a quota is reached."
	return route.Tagged("locks", []route.Route{
		{
			Pattern: "GET /api/v1/locks", Name: "listLocks", Summary: "List the locks and elections in use",
			Serve: m.serveList, Returns: Listing{},
		},
		{
			Pattern: "GET /api/v1/locks/{name}", Name: "getLock", Summary: "Read a lock, or wait until its holders change",
			Parameters: []route.Parameter{name, route.Since, route.Wait},
			Serve:      m.serveGet, Needs: needs(permission.Read), Returns: Lock{},
			Statuses: map[int]string{429: tooManyWaiters},
		},
		{
			Pattern: "POST /api/v1/locks/{name}", Name: "acquireLock", Summary: "Acquire a lock, or campaign in an election",
			Parameters: []route.Parameter{
				name, route.Duration("ttl", "Default 10 s."), route.Wait,
				route.Integer("limit", "Number of holders; default 1."),
				route.Text("owner", "Describes the client."),
				route.Text("value", "Proposal in an election."),
				route.Text("ticket", "Unique string of 16 bytes or more. A retry with it keeps its place in line."),
			},
			Serve: m.serveAcquire, Needs: needs(permission.ReadWrite), Returns: granted{}, Details: conflict{},
			Statuses: map[int]string{
				200: "The client holds the lock.", 409: "Others hold the lock, or use another limit.",
				410: "The place in line was lost.", 429: tooManyWaiters,
			},
		},
		{
			Pattern: "PUT /api/v1/locks/{name}/{id}", Name: "renewLock", Summary: "Renew a lock",
			Parameters: []route.Parameter{name, holder},
			Serve:      serveRenew, Urgent: true, Needs: needs(permission.ReadWrite), Returns: granted{},
			Statuses: map[int]string{409: "The client is still waiting.", 410: lost},
		},
		{
			Pattern: "DELETE /api/v1/locks/{name}/{id}", Name: "releaseLock",
			Summary:    "Release a lock, or stop waiting for it",
			Parameters: []route.Parameter{name, holder},
			Serve:      serveRelease, Urgent: true, Needs: needs(permission.ReadWrite),
			Statuses: map[int]string{204: "Released.", 410: lost},
		},
		{
			Pattern: "PUT /api/v1/fenced", Name: "fencedPut", Summary: "Write a key while a token holds a lock",
			Parameters: fenced, RequestHeaders: fencedHeaders, Body: route.RawBody(valueBytesMax),
			Serve: serveFenced, Needs: fencedNeeds, Returns: apiclient.Written{}, Statuses: fencedStatuses,
			Headers: []route.Parameter{route.IdempotencyResult, route.IdempotencyScope},
		},
		{
			Pattern: "DELETE /api/v1/fenced", Name: "fencedDelete", Summary: "Delete a key while a token holds a lock",
			Parameters: fenced, RequestHeaders: fencedHeaders,
			Serve: serveFenced, Needs: fencedNeeds, Returns: apiclient.Written{}, Statuses: fencedStatuses,
			Headers: []route.Parameter{route.IdempotencyResult, route.IdempotencyScope},
		},
	})
}

// Subject returns the keys that the clients of a lock need. Those below ClientPrefix are optional.
func Subject(name string) permission.Subject {
	entries, _ := Prefixes(name)
	return permission.PrefixSubject(entries).Named("--lock", name)
}

func needs(access string) func(*route.Request) []permission.Grant {
	return func(r *route.Request) []permission.Grant {
		return []permission.Grant{{Permission: access, Subject: Subject(r.PathValue("name"))}}
	}
}

func fencedNeeds(r *route.Request) []permission.Grant {
	fence, _ := ParseFence(r.Params.Get("fence")) // serveFenced has accepted it
	access := permission.Write
	if txn.IsConditional(r.Header) {
		access = permission.ReadWrite
	}
	return []permission.Grant{
		{Permission: permission.Read, Subject: Subject(fence.Name)},
		{Permission: access, Subject: permission.KeySubject(r.Params.Get("key"))},
	}
}

func (m *Module) serveList(r *route.Request) (any, error) {
	return listVisible(r.Context(), m.host.Store, r.Store)
}

func (m *Module) serveGet(r *route.Request) (any, error) {
	since, errSince := r.Int("since", 0, 0, math.MaxInt64)
	wait, errWait := r.Duration("wait", time.Minute, 0, waitMax)
	if err := cmp.Or(errSince, errWait); err != nil {
		return nil, err
	}
	if since == 0 {
		return Get(r.Context(), r.Store, r.PathValue("name"))
	}
	done, err := m.admitWait(r.Store, wait)
	if err != nil {
		return nil, err
	}
	defer done()
	return Observe(r.Context(), r.Store, r.PathValue("name"), since, wait)
}

// granted is the response to a holder.
type granted struct {
	Name  string `json:"name"`
	ID    string `json:"id"`
	Key   string `json:"key"`
	Token int64  `json:"token" doc:"Fencing token."`
	Fence string `json:"fence"`
	TTL   int64  `json:"ttl" doc:"In seconds."`

	WaitedMS int64 `json:"waited_ms" doc:"The TTL began no earlier than this long after the request."`
}

// conflict is the details of an error with status 409.
type conflict struct {
	Holders []Entry `json:"holders,omitzero"`
	ID      string  `json:"id,omitempty" doc:"ID of a waiter with a ticket."`
	Limit   int     `json:"limit,omitempty" doc:"Limit of the semaphore, if the request has another one."`
}

func responseOf(g Grant, began time.Time) granted {
	return granted{
		Name: g.Name, ID: fmt.Sprintf("%x", g.Lease), Key: g.Key, Token: g.Token, Fence: Fence{g.Name, g.Token}.String(),
		TTL: txn.Seconds(g.TTL), WaitedMS: g.Renewed.Sub(began).Milliseconds(),
	}
}

func checkText(field, text string) error {
	if len(text) > textBytesMax || !utf8.ValidString(text) {
		return kvstore.Invalid(field, "must be UTF-8 text of at most %d bytes", textBytesMax)
	}
	return nil
}

func requestOf(r *route.Request) (Request, error) {
	q := Request{Name: r.PathValue("name"), Value: r.Params.Get("value"), Ticket: r.Params.Get("ticket")}
	q.Client.Owner = r.Params.Get("owner")
	q.Client.Host, _, _ = net.SplitHostPort(r.RemoteAddr) // empty for a Unix socket
	ttl, errTTL := r.Duration("ttl", 10*time.Second, time.Second, ttlMax)
	wait, errWait := r.Duration("wait", 0, 0, waitMax)
	limit, errLimit := r.Int("limit", 1, 1, LimitMax)
	q.TTL, q.Wait, q.Limit = ttl, wait, int(limit)
	err := cmp.Or(errTTL, errWait, errLimit,
		checkText("name", q.Name), checkText("value", q.Value), checkText("owner", q.Client.Owner))
	const ticketBytesMin = 16
	switch {
	case err != nil:
	case q.Limit > 1 && q.Value != "":
		err = kvstore.Invalid("value", "requires the limit 1")
	case r.Params.Has("ticket") && len(q.Ticket) < ticketBytesMin:
		err = kvstore.Invalid("ticket", "must be a unique string of at least %d bytes, such as a UUID", ticketBytesMin)
	}
	return q, err
}

func (m *Module) serveAcquire(r *route.Request) (any, error) {
	began := time.Now()
	q, err := requestOf(r)
	if err != nil {
		return nil, err
	}
	done, exceeded := m.admitWait(r.Store, q.Wait)
	switch {
	case exceeded == nil:
		defer done()
	case q.Ticket != "": // an attempt would take a place in the queue
		return nil, exceeded
	default:
		q.Wait = 0 // a free lock needs no waiting
	}
	g, err := m.acquire(r.Context(), r.Store, q)
	if busy, ok := errors.AsType[*BusyError](err); ok {
		if exceeded != nil {
			return nil, exceeded
		}
		details := conflict{Holders: busy.Lock.Holders}
		if q.Ticket != "" {
			details.ID = fmt.Sprintf("%x", g.Lease)
		}
		return nil, &kvstore.Error{Status: http.StatusConflict, Message: busy.Error(), Details: details}
	}
	return responseOf(g, began), err
}

func leaseOf(r *route.Request) (int64, error) {
	lease, err := strconv.ParseInt(r.PathValue("id"), 16, 64)
	if err != nil {
		return 0, kvstore.Invalid("id", "must be the hexadecimal ID of a holder; write a slash in a lock's name as %%2F")
	}
	return lease, nil
}

func serveRenew(r *route.Request) (any, error) {
	began := time.Now()
	lease, err := leaseOf(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), callTimeout)
	defer cancel()
	g, err := Renew(ctx, r.Store, r.PathValue("name"), lease)
	return responseOf(g, began), err
}

func serveRelease(r *route.Request) (any, error) {
	lease, err := leaseOf(r)
	if err != nil {
		return nil, err
	}
	return nil, Release(r.Context(), r.Store, r.PathValue("name"), lease)
}

// serveFenced honors an Idempotency-Key only while the token holds the lock, because the transaction names the holder's key.
// A later repetition is rejected without route.IdempotencyResult, so its client knows that the first outcome is unknown.
func serveFenced(r *route.Request) (any, error) {
	fence, err := ParseFence(r.Params.Get("fence"))
	if err != nil {
		return nil, kvstore.Invalid("fence", "%v", err)
	}
	key := r.Params.Get("key")
	if key == "" {
		return nil, kvstore.Invalid("key", "is required")
	}
	write := txn.Delete(key)
	if r.Method == http.MethodPut {
		value, err := r.ReadBody()
		if err != nil {
			return nil, err
		}
		write = txn.Put(key, value, 0)
	}
	if txn.IsConditional(r.Header) {
		request, err := txn.WriteIf(r.Header, []byte(key), write)
		if err != nil {
			return nil, err
		}
		write = txn.Nested(request)
	}
	holder, err := fence.Key(r.Context(), r.Store)
	if err != nil {
		return nil, err
	}
	result, err := txn.CommitOnce(r, txn.If(txn.Created(holder, fence.Token), write))
	if err != nil {
		return nil, err
	}
	if !result.Succeeded {
		return nil, fence.Rejection()
	}
	if _, err := txn.Written(r.Header, result); err != nil {
		return nil, err
	}
	return apiclient.Written{Revision: result.Header.Revision}, nil
}
