package v2

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/record"
	"github.com/kvorum/kvorum/internal/transport/web"
)

// visit is a request by net/http that the audit log may contain. It is recorded when its
// status is known: a long poll begins with that.
type visit struct {
	http.ResponseWriter
	h      *Handler
	method string
	record record.Entry
	ended  bool
}

type visitKey struct{}

// audited returns the writer and the request with which a request is served.
func (h *Handler) audited(w http.ResponseWriter, r *http.Request) (*visit, *http.Request) {
	v := &visit{ResponseWriter: w, h: h, method: r.Method, record: record.Entry{
		Call: r.Method + " " + r.URL.Path, Began: time.Now(), From: gate.TextAddress(r.RemoteAddr),
	}}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		v.record.User, v.record.By = r.TLS.VerifiedChains[0][0].Subject.CommonName, gate.ByCertificate
	}
	return v, r.WithContext(context.WithValue(r.Context(), visitKey{}, v))
}

// noteUser notes who makes a request, or claims to.
func noteUser(ctx context.Context, name, by string) {
	if v, ok := ctx.Value(visitKey{}).(*visit); ok && name != "" {
		v.record.User, v.record.By = name, by
	}
}

// noteRequest notes what a request is about. It must not contain a value or a password.
func noteRequest(ctx context.Context, request any) {
	if v, ok := ctx.Value(visitKey{}).(*visit); ok {
		v.record.Request = request
	}
}

// Unwrap makes the other methods of the writer available to package http.
func (v *visit) Unwrap() http.ResponseWriter { return v.ResponseWriter }

func (v *visit) WriteHeader(status int) {
	v.end(status)
	v.ResponseWriter.WriteHeader(status)
}

func (v *visit) Write(b []byte) (int, error) {
	v.end(http.StatusOK)
	return v.ResponseWriter.Write(b)
}

// end records the request, unless that was done. Status 0 means that the client has left
// without a response.
func (v *visit) end(status int) {
	if !v.ended && v.h.records(v.method, status) {
		if q, ok := v.record.Request.(*request); ok {
			v.record.Request = q.node()
		}
		v.h.record(&v.record, status)
	}
	v.ended = true
}

// recordPlain records a request that did not come by net/http. It has no credentials.
func (h *Handler) recordPlain(r *web.Request, q *request, began time.Time, status int) {
	if h.records(r.Method, status) {
		h.record(&record.Entry{Call: r.Method + " " + r.Path, Began: began, From: r.From, Request: q.node()}, status)
	}
}

func (h *Handler) records(method string, status int) bool {
	reads := method == http.MethodGet || method == http.MethodHead
	return h.gate.Audit.Records(reads && status != http.StatusUnauthorized, nil)
}

func (h *Handler) record(r *record.Entry, status int) {
	r.Took = time.Since(r.Began)
	switch {
	case status == 0:
		r.Result = "Canceled"
	case status < http.StatusMultipleChoices:
		r.Result = "OK"
	default:
		r.Result = strconv.Itoa(status)
	}
	h.gate.Audit.Record(r)
}

// node returns the node that a request is for.
func (q *request) node() record.TreeRequest {
	return record.TreeRequest{Path: q.key(), Recursive: q.recursive}
}
