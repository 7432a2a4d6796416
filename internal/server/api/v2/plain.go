package v2

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/transport/web"
)

// Takes reports whether plain requests for a path are served without net/http.
func (h *Handler) Takes(p string) bool {
	rest, ok := strings.CutPrefix(p, keysPath)
	wholeSegment := rest == "" || rest[0] == '/'
	return ok && wholeSegment && !h.gate.Admission.Recovering() && h.gate.Admission.Authoritative()
}

// Answer serves a plain request for keys. It has no credentials.
func (h *Handler) Answer(ctx context.Context, r *web.Request, out []byte) ([]byte, web.Wait) {
	began := time.Now()
	q, refused := parse(r.Method, r.Query, r.ContentType, r.Body)
	q.path = strings.TrimPrefix(r.Path, keysPath)
	ctx = h.begin(ctx, r.From)
	var w *watcher
	var a reply
	switch {
	case refused != nil:
		a = refused.reply()
	case r.Method != http.MethodGet || !q.wait || q.quorum:
		a = h.do(ctx, r.Method, &q)
	default:
		w, a = h.listen(ctx, &q)
	}
	h.recordPlain(r, &q, began, a.status)
	if w == nil {
		return h.appendReply(out, a), nil
	}
	return append(h.appendHead(out, a), "Transfer-Encoding: chunked\r\n\r\n"...), chunkedWatcher{w}
}

func (h *Handler) appendReply(b []byte, a reply) []byte {
	b = append(h.appendHead(b, a), "Content-Length: "...)
	b = strconv.AppendInt(b, int64(len(a.body)), 10)
	b = append(b, "\r\n\r\n"...)
	return append(b, a.body...)
}

// appendHead appends the head of a response without the headers for the length of the
// body. Package web leaves requests of web pages to net/http, so there are no CORS
// headers.
func (h *Handler) appendHead(b []byte, a reply) []byte {
	b = append(b, "HTTP/1.1 "...)
	b = strconv.AppendInt(b, int64(a.status), 10)
	b = append(b, ' ')
	b = append(b, http.StatusText(a.status)...)
	b = append(b, "\r\nContent-Type: application/json"+
		"\r\nX-Etcd-Cluster-Id: "...)
	b = strconv.AppendUint(b, uint64(h.gate.Status().Cluster), 16)
	b = append(b, "\r\nX-Etcd-Index: "...)
	b = strconv.AppendInt(b, int64(a.index), 10)
	if a.agreed.Term > 0 {
		b = append(b, "\r\nX-Raft-Index: "...)
		b = strconv.AppendUint(b, uint64(a.agreed.Committed), 10)
		b = append(b, "\r\nX-Raft-Term: "...)
		b = strconv.AppendUint(b, uint64(a.agreed.Term), 10)
	}
	if a.status == http.StatusUnauthorized {
		b = append(b, "\r\nWWW-Authenticate: "+challenge...)
	}
	b = append(b, "\r\nDate: "...)
	return append(append(b, h.date.now()...), "\r\n"...)
}

// date caches the Date header, which changes once a second.
type date struct{ last atomic.Pointer[dated] }

type dated struct {
	second int64
	text   string
}

func (d *date) now() string {
	now := time.Now()
	last := d.last.Load()
	if last == nil || last.second != now.Unix() {
		last = &dated{now.Unix(), now.UTC().Format(http.TimeFormat)}
		d.last.Store(last)
	}
	return last.text
}

// chunkedWatcher sends the changes as chunks.
type chunkedWatcher struct{ *watcher }

// Notify makes f be called when Next may have something to append.
func (w chunkedWatcher) Notify(f func()) { w.events.Notify(f) }

// Next appends only some changes, since all of history may not fit into memory.
func (w chunkedWatcher) Next(out []byte) ([]byte, bool) {
	for {
		var lines [][]byte
		done := false
		if len(w.pending) == 0 {
			m, ok, err := w.events.Try(w.ctx)
			if err == nil && !ok {
				return out, false
			}
			done = err != nil || !w.note(m)
		}
		if !done {
			lines, done = w.lines()
		}
		for _, line := range lines {
			out = strconv.AppendInt(out, int64(len(line)), 16)
			out = append(out, "\r\n"...)
			out = append(append(out, line...), "\r\n"...)
			w.meter.Send(len(line))
		}
		if done {
			return append(out, "0\r\n\r\n"...), true
		}
		if len(lines) > 0 {
			return out, false
		}
	}
}
