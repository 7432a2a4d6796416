package v2

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/api/internal/usage"
	"github.com/kvorum/kvorum/state"
	"github.com/kvorum/kvorum/watch"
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
		m, err := watcher.events.Next(ctx)
		if err != nil {
			return // the client finds a response without an event, or the end of its stream
		}
		lines, done := watcher.lines(nil, m)
		for _, line := range lines {
			if _, err := w.Write(line); err != nil {
				return
			}
			watcher.meter.Send(len(line))
		}
		if done || len(lines) > 0 && flush() != nil {
			return
		}
	}
}

// watcher is a request that waits.
type watcher struct {
	h                 *Handler
	ctx               context.Context // with the principal
	meter             *usage.Meter
	events            *watch.Stream
	path, key         string // as sent, and clean
	recursive, stream bool
	last              state.Revision // that was examined
}

// listen returns a watcher and the reply whose body its changes are, or nil and the
// reply with an error.
func (h *Handler) listen(ctx context.Context, q *request) (*watcher, reply) {
	w := &watcher{h: h, ctx: ctx, path: q.path, key: q.key(), recursive: q.recursive, stream: q.stream}
	w.meter = h.meter(ctx, q)
	w.meter.Receive(1, len(q.path))
	err := h.gate.Enter(ctx, true)
	if err == nil {
		err = h.gate.AllowTree(ctx, q.mayRead)
	}
	if err != nil {
		return nil, failed(err)
	}
	client, err := h.gate.AdmitWatcher(ctx)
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
	w.events.Permit(w.permit)
	wanted := watch.Request{Span: spanOf(w.key), From: from, Count: client.Watchers(), PrefixCount: &w.meter.Watchers}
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
	return w.h.gate.AllowTreeNow(w.ctx, func(a state.Access) error { return a.ReadPath(w.path, w.recursive) })
}

// Close ends the wait.
func (w *watcher) Close() {
	w.events.Close()
	w.h.counts.watchers.Add(-1)
}

// lines appends the changes in a message that the client waits for, and reports whether
// no more will follow.
func (w *watcher) lines(lines [][]byte, m watch.Message) (_ [][]byte, done bool) {
	access, err := w.h.gate.TreeAccess(w.ctx, w.h.backend.View())
	if err != nil || m.Canceled {
		return lines, true
	}
	for _, e := range m.Events {
		if e.Revision == w.last || !within(w.key, e.Key) {
			continue
		}
		w.last = e.Revision
		changed, err := w.h.recent.at(w.h.backend.View(), e.Revision)
		if err != nil {
			return lines, true
		}
		for i := range changed.changes {
			c := &changed.changes[i]
			if !concerns(c, w.key, w.recursive) {
				continue
			}
			if !c.Node.Dir && access.Read([]byte(c.Node.Path), nil) != nil {
				continue // a file at a path with a slash, which permits only what is below
			}
			if lines = append(lines, changed.lines[i]); !w.stream {
				return lines, true
			}
		}
	}
	return lines, false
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
	return len(key) >= len(path) && string(key[:len(path)]) == path && (len(key) == len(path) || key[len(path)] == '/')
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

// revisionChanges is the changes of one revision, also encoded.
type revisionChanges struct {
	revision state.Revision
	changes  []state.TreeChange
	lines    [][]byte
}

// recent caches the changes of the last revision, for which many clients may wait.
type recent struct {
	last atomic.Pointer[revisionChanges]
}

func (r *recent) at(view *state.View, revision state.Revision) (*revisionChanges, error) {
	if last := r.last.Load(); last != nil && last.revision == revision {
		return last, nil
	}
	changes, err := view.TreeChanges(revision)
	if err != nil {
		return nil, err
	}
	found := &revisionChanges{revision: revision, changes: changes, lines: make([][]byte, len(changes))}
	e := encoder{now: time.Now(), event: true}
	for i := range changes {
		found.lines[i] = e.appendChange(nil, &changes[i])
	}
	r.last.Store(found)
	return found, nil
}
