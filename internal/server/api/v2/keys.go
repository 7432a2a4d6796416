package v2

import (
	"context"
	"errors"
	"io"
	"math"
	"mime"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// formBytesMax is the size of the largest form.
const formBytesMax = 10 << 20

const keysPath = "/v2/keys"

func (h *Handler) keys(w http.ResponseWriter, r *http.Request) {
	if !allow(w, r, http.MethodHead, http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete) {
		return
	}
	h.clusterHeader(w.Header())
	body, refused := readBody(r)
	var q request
	if refused == nil {
		q, refused = parse(r.Method, r.URL.RawQuery, r.Header.Get("Content-Type"), body)
	}
	if refused != nil {
		send(w, refused.reply())
		return
	}
	q.path = strings.TrimPrefix(r.URL.Path, keysPath)
	noteRequest(r.Context(), &q)
	r, err := h.identify(r)
	if err != nil {
		send(w, failed(err))
		return
	}
	ctx := h.begin(r.Context(), gate.TextAddress(r.RemoteAddr))
	if r.Method == http.MethodGet && q.wait && !q.quorum {
		h.wait(ctx, w, &q)
	} else if a := h.do(ctx, r.Method, &q); ctx.Err() == nil {
		send(w, a)
	}
}

// begin returns the context of a request for keys, which identifies its client.
func (h *Handler) begin(ctx context.Context, from net.Addr) context.Context {
	ctx, client := h.gate.Clients.WithClient(ctx, from)
	client.Competes(time.Now())
	return ctx
}

// do serves and counts all requests except those that wait.
func (h *Handler) do(ctx context.Context, method string, q *request) (a reply) {
	began, reads := time.Now(), method == http.MethodGet || method == http.MethodHead
	switch {
	case reads:
		a = h.read(ctx, q)
	case q.onlyIfEmpty && h.mayHaveValue(ctx, *q):
		a = (&refusal{code: invalidForm, cause: errUnknownFields.Error()}).reply()
	default:
		a = h.write(ctx, method, q)
	}
	cost := usage.Call{Meter: h.meter(ctx, q), Received: len(q.path) + len(q.value), Sent: len(a.body), Writes: !reads}
	cost.End(time.Since(began), a.status < http.StatusMultipleChoices)
	return a
}

// meter returns the meter of a request. The directory /shop belongs to the prefix /shop/.
func (h *Handler) meter(ctx context.Context, q *request) *usage.Meter {
	key := append(make([]byte, 0, 128), q.key()...)
	if q.dir || q.recursive {
		key = append(key, '/')
	}
	return h.gate.Clients.Meter(h.gate.Clients.Of(ctx), key)
}

// mayHaveValue returns false only if the key of a request is known to be empty or missing.
func (h *Handler) mayHaveValue(ctx context.Context, q request) bool {
	q.quorum = true
	node, _, done, err := h.node(ctx, &q)
	if done != nil {
		done()
	}
	if _, ok := errors.AsType[*state.TreeError](err); ok {
		return false
	}
	return err != nil || len(node.Value) > 0
}

// reply is a response to a request for keys.
type reply struct {
	status int
	index  state.Revision
	agreed memberinfo.Status // source of the X-Raft headers; zero if the request was refused
	body   []byte
}

func send(w http.ResponseWriter, a reply) {
	a.indexes(w.Header())
	writeBody(w, a.status, a.body)
}

// indexes sets the headers with the revision of the response and the index of the log.
func (a *reply) indexes(header http.Header) {
	header["X-Etcd-Index"] = []string{strconv.FormatInt(int64(a.index), 10)}
	if a.agreed.Term > 0 {
		header["X-Raft-Index"] = []string{strconv.FormatUint(uint64(a.agreed.Committed), 10)}
		header["X-Raft-Term"] = []string{strconv.FormatUint(uint64(a.agreed.Term), 10)}
	}
}

// readBody returns the body of a request with a form. Of any other body it returns the first byte, which is all
// that parse needs to reject it.
func readBody(r *http.Request) ([]byte, *refusal) {
	contentType := r.Header.Get("Content-Type")
	if (r.Method != http.MethodPut && r.Method != http.MethodPost) || r.ContentLength == 0 {
		return nil, nil
	}
	if contentType != formType {
		if parsed, _, _ := mime.ParseMediaType(contentType); parsed != formType {
			first, _ := io.ReadAll(io.LimitReader(r.Body, 1))
			return first, nil
		}
	}
	var body []byte
	var err error
	switch size := r.ContentLength; {
	case size > formBytesMax:
		// Clients that are still sending do not read a response.
		_, err = io.CopyN(io.Discard, r.Body, formBytesMax+1)
	case size > 0:
		// The size may be wrong, so memory for all of it is allocated after the first part.
		part := min(size, 64<<10)
		body = make([]byte, part)
		if _, err = io.ReadFull(r.Body, body); err == nil && size > part {
			body = append(make([]byte, 0, size), body...)[:size]
			_, err = io.ReadFull(r.Body, body[part:])
		}
	default:
		body, err = io.ReadAll(io.LimitReader(r.Body, formBytesMax+1))
	}
	switch {
	case err != nil:
		return nil, &refusal{code: invalidForm, cause: err.Error()}
	case r.ContentLength > formBytesMax || len(body) > formBytesMax:
		return nil, &refusal{code: invalidForm, cause: "http: POST too large"}
	}
	return body, nil
}

// read responds with a node: from this member's state, or linearizable if the client wants
// a quorum.
func (h *Handler) read(ctx context.Context, q *request) reply {
	node, at, done, err := h.node(ctx, q)
	if done != nil {
		defer done()
	}
	h.counts.get.count(err)
	if err != nil {
		return failed(err)
	}
	hide(&node)
	size := textBytes(&node)
	if err := h.gate.Memory.FitsBytes(2 * int64(size)); err != nil { // it is copied once more when it is sent
		return failed(err)
	}
	b := slices.Grow(newBuffer(), size)
	b = append(b, `{"action":"get","node":`...)
	b = encoder{now: time.Now()}.appendNode(b, &node, false)
	return reply{http.StatusOK, at, h.gate.Status(), append(b, '}', '\n')}
}

// node returns the node of a request if its client may read it. If done is not nil, it
// has to be called once the response is encoded.
func (h *Handler) node(ctx context.Context, q *request) (node state.Node, at state.Revision, done func(), err error) {
	if err := h.gate.Admission.Enter(ctx, !q.quorum); err != nil {
		return node, 0, nil, err
	}
	if err := h.gate.Auth.AllowTree(ctx, q.mayRead); err != nil {
		return node, 0, nil, err
	}
	view, err := h.gate.Reads.View(ctx, q.quorum)
	if err != nil {
		return node, 0, nil, err
	}
	access, err := h.gate.Auth.TreeAccess(ctx, view)
	if err != nil {
		return node, 0, nil, err
	}
	key := q.key()
	node, at, err = view.AdmittedNode(key, q.recursive, func() error {
		err := access.ReadNode(state.Node{Path: key, Dir: true})
		if err == nil && done == nil {
			below := spanOf(key)
			large := view.Large(&pb.RangeRequest{Key: below.Key, RangeEnd: below.End})
			if large {
				err = h.gate.Memory.Fits(view, state.Listing{Path: key, Recursive: q.recursive})
			}
			if err == nil {
				done, err = h.gate.Reads.StartText(ctx, large)
			}
		}
		return err
	})
	if err == nil {
		err = access.ReadNode(node)
	}
	return node, at, done, err
}

// textBytes estimates the size of a directory as text. A buffer that grows in steps
// would need five times the memory.
func textBytes(n *state.Node) (size int) {
	for i := range n.Nodes {
		child := &n.Nodes[i]
		size += 100 + gate.TextBytes(child.Path) + gate.TextBytes(child.Value) + textBytes(child)
	}
	return size
}

// hide removes the hidden nodes below n. n itself is shown, since the client named it.
func hide(n *state.Node) {
	n.Nodes = slices.DeleteFunc(n.Nodes, func(c state.Node) bool { return hidden(c.Path) })
	for i := range n.Nodes {
		hide(&n.Nodes[i])
	}
}

// hidden reports whether a node is omitted when its parent is listed.
func hidden(path string) bool {
	return strings.HasPrefix(path[strings.LastIndexByte(path, '/')+1:], "_")
}

// write proposes a change and answers with its outcome.
func (h *Handler) write(ctx context.Context, method string, q *request) reply {
	now := time.Now()
	change := changeOf(method, q.key(), q, now)
	err := h.gate.Admission.Enter(ctx, false)
	if err == nil {
		// The rights are checked again when the change is applied.
		err = h.gate.Auth.AllowTree(ctx, func(a state.Access) error { return a.WritePath(q.path, q.recursive) })
	}
	if err == nil && method == http.MethodDelete && q.recursive {
		below := spanOf(change.Path)
		err = h.gate.Memory.Fits(h.backend.View(), &pb.DeleteRangeRequest{Key: below.Key, RangeEnd: below.End})
	}
	var out state.Outcome
	if err == nil {
		out, err = h.gate.Writes.ProposeTree(ctx, &change)
	}
	if err == nil && h.gate.Requests().V2MarkDirectories && method != http.MethodDelete && !q.noMarkers {
		err = h.gate.Writes.MarkDirectories(ctx, out.Change.Node)
	}
	h.counts.of(change.Op).count(err)
	if err != nil {
		return failed(err)
	}
	done := out.Change
	a := reply{status: http.StatusOK, index: done.Revision, agreed: h.gate.Status(), body: newBuffer()}
	if done.Prev == nil && (done.Action == "set" || done.Action == "create") {
		a.status = http.StatusCreated
	}
	if q.noValueOnSuccess && !removes(done.Action) {
		a.body = append(a.body, `{"action":`...)
		a.body = appendText(a.body, done.Action)
		a.body = append(a.body, '}', '\n')
	} else {
		a.body = encoder{now: now}.appendChange(a.body, done)
	}
	return a
}

// changeOf returns the change that a request stands for. Parameters without a meaning for
// it are omitted, such as a comparison if a node is created.
func changeOf(method, key string, q *request, now time.Time) state.TreeRequest {
	c := state.TreeRequest{Path: key}
	if method == http.MethodDelete {
		c.Op = state.TreeDelete
		c.Dir, c.Recursive = q.dir || q.recursive, q.recursive
		if q.conditional() {
			c.Op = state.TreeCompareAndDelete
			c.PrevValue, c.PrevIndex = q.prevValue, q.prevIndex
		}
		return c
	}
	c.Value, c.Dir, c.NoMarkers = q.value, q.dir, q.noMarkers
	if q.hasTTL {
		c.Deadline = deadline(now, q.ttl)
	}
	switch {
	case method == http.MethodPost:
		c.Op = state.TreeCreateInOrder
	case q.hasPrevExist && !q.prevExist:
		c.Op = state.TreeCreate
	case q.conditional():
		c.Op, c.Refresh = state.TreeCompareAndSwap, q.refresh
		c.PrevValue, c.PrevIndex = q.prevValue, q.prevIndex
	case q.hasPrevExist:
		c.Op, c.Refresh = state.TreeUpdate, q.refresh
	default:
		c.Op, c.Refresh = state.TreeSet, q.refresh
	}
	return c
}

// deadline returns the time in some seconds, or 0, which means none, for times after the
// year 2262, which have no encoding.
func deadline(now time.Time, seconds uint64) int64 {
	if seconds > uint64(math.MaxInt64-now.UnixNano())/uint64(time.Second) {
		return 0
	}
	return now.UnixNano() + int64(seconds)*int64(time.Second)
}

// removes reports whether an action removes its node.
func removes(action string) bool {
	switch action {
	case "delete", "compareAndDelete", "expire":
		return true
	}
	return false
}

// newBuffer returns a buffer that is large enough for most responses.
func newBuffer() []byte { return make([]byte, 0, 512) }

// failed returns the reply for an error.
func failed(err error) reply {
	refused := &refusal{code: internal, cause: err.Error()}
	var node *state.TreeError
	switch known := fault.Of(err); {
	case errors.As(err, &node):
		refused = &refusal{code: code(node.Code), cause: node.Cause, index: node.Index}
	case gate.Unauthorized(err):
		refused = &refusal{code: noAccess, cause: insufficient}
	case known == fault.PathTooDeep:
		refused = &refusal{code: invalidField, cause: known.Text}
	case known != nil:
		refused.cause = known.Text
	}
	return refused.reply()
}

func (r *refusal) reply() reply {
	return reply{status: r.status(), index: r.index, body: r.append(newBuffer())}
}
