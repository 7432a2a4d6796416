package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/kv"
)

// Limits of the HTTP API.
const (
	textBytesMax  = 1024
	valueBytesMax = 1 << 20 // of a fenced write
	ttlMax        = 24 * time.Hour
	waitMax       = time.Hour
)

// Routes implements coord.Module.
func (m *Module) Routes() []coord.Route {
	return []coord.Route{
		{Pattern: "GET /api/v1/locks", Serve: m.serveList},
		{Pattern: "GET /api/v1/locks/{name}", Parameters: "since wait", Serve: serveGet},
		{Pattern: "POST /api/v1/locks/{name}", Parameters: "ttl wait limit owner value ticket", Serve: serveAcquire},
		{Pattern: "PUT /api/v1/locks/{name}/{id}", Serve: serveRenew},
		{Pattern: "DELETE /api/v1/locks/{name}/{id}", Serve: serveRelease},
		{Pattern: "PUT /api/v1/fenced", Parameters: "key fence", RawBody: true, Serve: serveFenced},
		{Pattern: "DELETE /api/v1/fenced", Parameters: "key fence", Serve: serveFenced},
	}
}

func (m *Module) serveList(r *coord.Request) (any, error) {
	return listVisible(r.Context(), m.host.Store, r.Store)
}

func serveGet(r *coord.Request) (any, error) {
	since, errSince := r.Int("since", 0, 0, math.MaxInt64)
	wait, errWait := r.Duration("wait", time.Minute, 0, waitMax)
	if err := cmp.Or(errSince, errWait); err != nil {
		return nil, err
	}
	if since == 0 {
		return Get(r.Context(), r.Store, r.PathValue("name"))
	}
	return Observe(r.Context(), r.Store, r.PathValue("name"), since, wait)
}

// granted is the response to a holder.
type granted struct {
	Name  string `json:"name"`
	ID    string `json:"id"`
	Key   string `json:"key"`
	Token int64  `json:"token"`
	Fence string `json:"fence"`
	TTL   int64  `json:"ttl"`

	// The TTL began no earlier than this long after the client sent the request.
	WaitedMS int64 `json:"waited_ms"`
}

func responseOf(g Grant, began time.Time) granted {
	return granted{
		Name: g.Name, ID: fmt.Sprintf("%x", g.Lease), Key: g.Key, Token: g.Token, Fence: Fence{g.Name, g.Token}.String(),
		TTL: kv.Seconds(g.TTL), WaitedMS: g.Renewed.Sub(began).Milliseconds(),
	}
}

func checkText(field, text string) error {
	if len(text) > textBytesMax || !utf8.ValidString(text) {
		return coord.Invalid(field, "must be UTF-8 text of at most %d bytes", textBytesMax)
	}
	return nil
}

func requestOf(r *coord.Request) (Request, error) {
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
		err = coord.Invalid("value", "requires the limit 1")
	case r.Params.Has("ticket") && len(q.Ticket) < ticketBytesMin:
		err = coord.Invalid("ticket", "must be a unique string of at least %d bytes, such as a UUID", ticketBytesMin)
	}
	return q, err
}

func serveAcquire(r *coord.Request) (any, error) {
	began := time.Now()
	q, err := requestOf(r)
	if err != nil {
		return nil, err
	}
	g, err := Acquire(r.Context(), r.Store, q)
	if busy, ok := errors.AsType[*BusyError](err); ok {
		conflict := coord.Errorf(http.StatusConflict, "%v", busy).With("holders", busy.Lock.Holders)
		if q.Ticket != "" {
			conflict.With("id", fmt.Sprintf("%x", g.Lease))
		}
		return nil, conflict
	}
	return responseOf(g, began), err
}

func leaseOf(r *coord.Request) (int64, error) {
	lease, err := strconv.ParseInt(r.PathValue("id"), 16, 64)
	if err != nil {
		return 0, coord.Invalid("id", "must be the hexadecimal ID of a holder; write a slash in a lock's name as %%2F")
	}
	return lease, nil
}

func serveRenew(r *coord.Request) (any, error) {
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

func serveRelease(r *coord.Request) (any, error) {
	lease, err := leaseOf(r)
	if err != nil {
		return nil, err
	}
	return nil, Release(r.Context(), r.Store, r.PathValue("name"), lease)
}

func serveFenced(r *coord.Request) (any, error) {
	fence, err := ParseFence(r.Params.Get("fence"))
	if err != nil {
		return nil, coord.Invalid("fence", "%v", err)
	}
	key := r.Params.Get("key")
	if key == "" {
		return nil, coord.Invalid("key", "is required")
	}
	write := kv.Delete(key)
	if r.Method == http.MethodPut {
		value, err := r.ReadBody(valueBytesMax)
		if err != nil {
			return nil, err
		}
		write = kv.Put(key, value, 0)
	}
	holder, err := fence.Key(r.Context(), r.Store)
	if err != nil {
		return nil, err
	}
	result, err := r.Store.KV.Txn(r.Context(), kv.If(kv.Created(holder, fence.Token), write))
	if err != nil {
		return nil, err
	}
	if !result.Succeeded {
		return nil, fence.Rejection()
	}
	return map[string]int64{"revision": result.Header.Revision}, nil
}
