package v2

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// wait sends the header at once, then the first change that the client waits for, or
// all changes if the client wants a stream.
func (h *Handler) wait(ctx context.Context, w http.ResponseWriter, q *request) {
	watcher, a := h.listen(ctx, q)
	if watcher == nil {
		send(w, a)
		return
	}
	defer watcher.Close()
	a.indexes(w.Header())
	w.Header()["Content-Type"] = jsonType
	w.WriteHeader(a.status)
	flush := http.NewResponseController(w).Flush
	if flush() != nil {
		return
	}
	for {
		if len(watcher.pending) == 0 {
			if m, err := watcher.events.Next(ctx); err != nil || !watcher.note(m) {
				return // the client finds a response without an event, or the end of its stream
			}
		}
		lines, done := watcher.lines()
		for _, line := range lines {
			if _, err := w.Write(line); err != nil {
				return
			}
			watcher.meter.Send(len(line))
		}
		if done || (len(lines) > 0 && flush() != nil) {
			return
		}
	}
}

// watcher is a request that waits.
type watcher struct {
	h                 *Handler
	ctx               context.Context // carries the client's principal
	meter             *usage.Meter
	events            *watch.Stream
	path, key         string // the path as the client sent it, and its cleaned form
	recursive, stream bool

	last    state.Revision   // the last revision that note took from a message's Events
	pending []state.Revision // revisions whose changes have not been sent yet
	from    int32            // start of the next page within pending[0]
}

// listen returns a watcher and the reply whose body its changes are, or nil and the
// reply with an error.
func (h *Handler) listen(ctx context.Context, q *request) (*watcher, reply) {
	w := &watcher{h: h, ctx: ctx, path: q.path, key: q.key(), recursive: q.recursive, stream: q.stream}
	w.meter = h.meter(ctx, q)
	w.meter.Receive(1, len(q.path))
	err := h.gate.Admission.Enter(ctx, true)
	if err == nil {
		err = h.gate.Auth.AllowTree(ctx, q.mayRead)
	}
	if err != nil {
		return nil, failed(err)
	}
	client, err := h.gate.Clients.AdmitWatcher(ctx, keyspace.OrdinaryClass)
	if err != nil {
		return nil, failed(err)
	}
	view := h.backend.View()
	from := view.Revision + 1
	if q.waitIndex > 0 {
		from = state.Revision(min(q.waitIndex, math.MaxInt64))
	}
	if oldest := view.OldestTreeChange(); from < oldest {
		return nil, lacked(oldest, from, view.Revision).reply()
	}
	w.events = h.backend.Hub().Open()
	w.events.AllowLarge()
	w.events.Permit(w.permit)
	wanted := watch.Request{Span: spanOf(w.key), From: from, Count: client.Watchers(keyspace.OrdinaryClass), PrefixCount: &w.meter.Watchers}
	if err := w.events.Watch(ctx, wanted); err != nil {
		w.events.Close()
		return nil, failed(err)
	}
	h.counts.watchers.Add(1)
	return w, reply{status: http.StatusOK, index: view.Revision, agreed: h.gate.Status()}
}

// permit returns why the client may not wait for the node, or nil. The wait ends as soon
// as there is a reason.
func (w *watcher) permit(state.Span) error {
	return w.h.gate.Auth.AllowTreeNow(w.ctx, func(a state.Access) error { return a.ReadPath(w.path, w.recursive) })
}

// Close ends the wait.
func (w *watcher) Close() {
	w.events.Close()
	w.h.counts.watchers.Add(-1)
}

// note records the revisions of a message that concern the watcher, and reports whether more may follow.
func (w *watcher) note(m watch.Message) (more bool) {
	if m.Large != nil {
		for e, err := range m.Large {
			if err != nil {
				return false
			}
			if within(w.key, e.Key) {
				w.pending = append(w.pending, e.Revision)
				break
			}
		}
	}
	for _, e := range m.Events {
		if e.Revision != w.last && within(w.key, e.Key) {
			w.last, w.pending = e.Revision, append(w.pending, e.Revision)
		}
	}
	return !m.Canceled
}

// lines returns the next changes that the client waits for, and reports whether no more will follow. It returns
// none only if no revision is pending.
func (w *watcher) lines() (lines [][]byte, done bool) {
	view := w.h.backend.View()
	access, err := w.h.gate.Auth.TreeAccess(w.ctx, view)
	if err != nil {
		return nil, true
	}
	for size := 0; len(w.pending) > 0 && size < pageBytes; {
		p, err := w.nextPage(view)
		if err != nil {
			return lines, true
		}
		for i := range p.Changes {
			c := &p.Changes[i]
			if !concerns(c, w.key, w.recursive) {
				continue
			}
			if !c.Node.Dir && access.Read([]byte(c.Node.Path), nil) != nil {
				continue // a file at a path with a slash, which permits only what is below
			}
			lines, size = append(lines, p.lines[i]), size+len(p.lines[i])
			if !w.stream {
				return lines, true
			}
		}
	}
	return lines, false
}

// nextPage returns the next changes of the first pending revision.
func (w *watcher) nextPage(view *state.View) (p *page, err error) {
	if w.from == 0 {
		p, err = w.h.recent.firstPage(view, w.pending[0])
	} else {
		p, err = readPage(view, w.pending[0], w.from, func(path string) bool {
			return (w.recursive && within(w.key, path)) || within(path, w.key)
		})
	}
	if err != nil {
		return nil, err
	}
	if w.from = p.Next; w.from == 0 {
		w.pending = w.pending[1:]
	}
	return p, nil
}

// lacked returns the refusal for a revision whose history was compacted.
func lacked(oldest, asked, index state.Revision) *refusal {
	return &refusal{code: historyLacked, cause: fmt.Sprintf("the requested history has been cleared [%d/%d]", oldest, asked), index: index}
}

// spanOf returns a span with all keys of a node: its own, its marker, and those below
// it. It may contain others whose names begin with the node's.
func spanOf(path string) state.Span {
	if path == state.TreeRoot {
		return state.Span{Key: []byte("/"), End: []byte("0")}
	}
	return state.Span{Key: []byte(path), End: append([]byte(path), '0')} // '0' follows '/'
}

// within reports whether a key belongs to a node or lies below it.
func within[S string | []byte](path string, key S) bool {
	path = strings.TrimSuffix(path, "/")
	hasPrefix := len(key) >= len(path) && string(key[:len(path)]) == path
	return hasPrefix && (len(key) == len(path) || key[len(path)] == '/')
}

// concerns reports whether a change, which has changed keys at or below a path, is sent
// to watchers of the path.
func concerns(c *state.TreeChange, path string, recursive bool) bool {
	is := c.Node.Path
	switch {
	case c.Refresh:
		return false
	case is == path:
		return true
	case within(path, is):
		return recursive && !strings.Contains(strings.TrimPrefix(is, strings.TrimSuffix(path, "/")), "/_")
	}
	// The node was removed with a directory above it.
	return c.Node.Dir && removes(c.Action) && within(is, path)
}
