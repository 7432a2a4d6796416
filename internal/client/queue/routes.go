package queue

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/kv"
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

// Routes implements coord.Module.
func (m *Module) Routes() []coord.Route {
	route := func(method, path, parameters string, serve serveFunc) coord.Route {
		return coord.Route{
			Pattern: method + " /api/v1/queues/{name}" + path, Parameters: parameters,
			Serve: func(r *coord.Request) (any, error) {
				if err := CheckName(r.PathValue("name")); err != nil {
					return nil, err
				}
				return serve(r, r.PathValue("name"))
			},
		}
	}
	put := route("POST", "", "delay attempts max_length id id_ttl", m.servePut)
	put.RawBody = true
	return []coord.Route{
		{Pattern: "GET /api/v1/queues", Serve: m.serveList},
		put,
		route("GET", "", "", serveGet),
		route("DELETE", "", "", serveDelete),
		route("POST", "/take", "ttl wait worker", m.serveTake),
		route("GET", "/claims", "after", servePage(Claimed)),
		route("PUT", "/claims/{receipt}", "ttl", m.serveRenew),
		route("DELETE", "/claims/{receipt}", "", m.serveAcknowledge),
		route("POST", "/claims/{receipt}/release", "delay error interrupted", m.serveRelease),
		route("GET", "/jobs/{id}", "", serveBody),
		route("GET", "/dead", "after", servePage(Dead)),
		route("DELETE", "/dead", "", serveDead(Discard)),
		route("DELETE", "/dead/{id}", "", serveDead(Discard)),
		route("POST", "/retry", "", serveDead(Retry)),
		route("POST", "/retry/{id}", "", serveDead(Retry)),
	}
}

func callerOf(r *coord.Request) Caller { return Caller{r.Store, r.Caller} }

// clip shortens a text that is only for people, so that it is never a reason to reject a request.
func clip(text string) string { return strings.ToValidUTF8(text[:min(len(text), textBytesMax)], "") }

// Count is the number of jobs that a request has changed.
type Count struct {
	Jobs int64 `json:"jobs"`
}

func (m *Module) serveList(r *coord.Request) (any, error) {
	return listVisible(r.Context(), m.host.Store, r.Store, ListMax)
}

func serveGet(r *coord.Request, name string) (any, error) { return Get(r.Context(), r.Store, name) }

func serveDelete(r *coord.Request, name string) (any, error) {
	n, err := Delete(r.Context(), r.Store, name)
	return Count{n}, err
}

func (m *Module) servePut(r *coord.Request, name string) (any, error) {
	delay, errDelay := r.Duration("delay", 0, 0, DelayMax)
	attempts, errAttempts := r.Int("attempts", AttemptsDefault, 1, AttemptsMax)
	length, errLength := r.Int("max_length", LengthMax, 1, LengthMax)
	keyTTL, errKeyTTL := r.Duration("id_ttl", KeyTTLDefault, time.Second, DelayMax)
	if err := cmp.Or(errDelay, errAttempts, errLength, errKeyTTL); err != nil {
		return nil, err
	}
	p := Put{Delay: delay, Attempts: int(attempts), LengthMax: length, Key: r.Params.Get("id"), KeyTTL: keyTTL}
	if r.Params.Has("id") && (p.Key == "" || len(p.Key) > textBytesMax) {
		return nil, coord.Invalid("id", "must be 1 to %d bytes long", textBytesMax)
	}
	var err error
	if p.Body, err = r.ReadBody(JobBytesMax); err != nil {
		return nil, err
	}
	added, err := m.Put(r.Context(), callerOf(r), name, p)
	if err != nil || added.Duplicate {
		return added, err
	}
	return coord.Response{Status: http.StatusCreated, JSON: added}, nil
}

func (m *Module) serveTake(r *coord.Request, name string) (any, error) {
	began := time.Now()
	ttl, errTTL := r.Duration("ttl", TTLDefault, time.Second, TTLMax)
	wait, errWait := r.Duration("wait", 0, 0, waitMax)
	if err := cmp.Or(errTTL, errWait); err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for a Unix socket
	t := Take{TTL: ttl, Wait: wait, Worker: clip(cmp.Or(r.Params.Get("worker"), host))}
	c, err := m.Take(r.Context(), callerOf(r), name, t)
	if c == nil {
		return nil, err
	}
	h := r.Writer.Header()
	h.Set(HeaderReceipt, c.Receipt.String())
	h.Set(HeaderJob, strconv.FormatInt(c.ID, 10))
	h.Set(HeaderAttempt, strconv.Itoa(c.Attempts))
	h.Set(HeaderWaited, strconv.FormatInt(c.Began.Sub(began).Milliseconds(), 10))
	h.Set("Content-Length", strconv.Itoa(len(c.Body)))
	return coord.Response{Body: c.Body}, nil
}

func (m *Module) serveRenew(r *coord.Request, name string) (any, error) {
	receipt, errReceipt := ParseReceipt(r.PathValue("receipt"))
	ttl, errTTL := r.Duration("ttl", receipt.TTL(), time.Second, TTLMax)
	if err := cmp.Or(errReceipt, errTTL); err != nil {
		return nil, err
	}
	return map[string]int64{"ttl": kv.Seconds(ttl)}, m.Renew(r.Context(), callerOf(r), name, receipt, ttl)
}

func (m *Module) serveAcknowledge(r *coord.Request, name string) (any, error) {
	receipt, err := ParseReceipt(r.PathValue("receipt"))
	if err != nil {
		return nil, err
	}
	return nil, m.Acknowledge(r.Context(), callerOf(r), name, receipt)
}

func (m *Module) serveRelease(r *coord.Request, name string) (any, error) {
	receipt, errReceipt := ParseReceipt(r.PathValue("receipt"))
	delay, errDelay := r.Duration("delay", BackOff, 0, DelayMax)
	interrupted, errInterrupted := r.Bool("interrupted")
	if err := cmp.Or(errReceipt, errDelay, errInterrupted); err != nil {
		return nil, err
	}
	how := Release{Delay: delay, Error: clip(r.Params.Get("error")), Interrupted: interrupted}
	return m.Release(r.Context(), callerOf(r), name, receipt, how)
}

// ParseID parses the ID of a job.
func ParseID(text string) (int64, error) {
	if id := number([]byte(text)); id != 0 {
		return id, nil
	}
	return 0, coord.Invalid("id", "must be the number of a job")
}

func serveBody(r *coord.Request, name string) (any, error) {
	id, err := ParseID(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	bytes, err := Body(r.Context(), r.Store, name, id)
	return coord.Response{Body: bytes}, err
}

type serveFunc = func(r *coord.Request, name string) (any, error)

func servePage(read func(context.Context, coord.Store, string, int64) (Page, error)) serveFunc {
	return func(r *coord.Request, name string) (any, error) {
		after, err := r.Int("after", 0, 0, idEnd-1)
		if err != nil {
			return nil, err
		}
		return read(r.Context(), r.Store, name, after)
	}
}

func serveDead(change func(context.Context, coord.Store, string, int64) (int64, error)) serveFunc {
	return func(r *coord.Request, name string) (_ any, err error) {
		id := int64(All)
		if text := r.PathValue("id"); text != "" {
			if id, err = ParseID(text); err != nil {
				return nil, err
			}
		}
		n, err := change(r.Context(), r.Store, name, id)
		return Count{n}, err
	}
}
