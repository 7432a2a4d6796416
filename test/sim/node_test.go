//go:build process

package sim

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// nodeRequest is a request of the v2 API.
type nodeRequest struct {
	*pb.Member // nil; it makes nodeRequest a proto.Message
	state.TreeRequest
}

func (q nodeRequest) String() string { return fmt.Sprintf("%+v", q.TreeRequest) }

// nodeData is what the model stores for a key of the v2 API.
type nodeData struct{ created, deadline int64 }

// nodeKey returns one of a few keys of the v2 API.
func (w *world) nodeKey() string { return fmt.Sprint("/n", w.users.IntN(4)) }

func (o *op) makeNodeRequest() nodeRequest {
	w := o.w
	r := w.users
	q := nodeRequest{TreeRequest: state.TreeRequest{Path: w.nodeKey(), Value: fmt.Sprint("v", o.id)}}
	q.Op = []state.TreeOp{
		state.TreeSet, state.TreeSet, state.TreeCreate, state.TreeUpdate, state.TreeCompareAndSwap, state.TreeDelete,
	}[r.IntN(6)]
	if r.IntN(2) == 0 {
		q.Deadline = int64(o.m.clock() + time.Duration(r.Int64N(int64(10*time.Second))))
	}
	if q.Refresh = r.IntN(4) == 0; q.Refresh {
		q.Value = ""
	}
	if kv := w.oracle.model.get(q.Path, w.oracle.model.revision); q.Op == state.TreeCompareAndSwap {
		q.PrevIndex = uint64(max(1, kv.GetModRevision()))
	}
	return q
}

// parseExpiry decodes a command of leader.Deadlines.
func parseExpiry(encoded []byte) (q nodeRequest) {
	q.Op = state.TreeExpire
	for rest := encoded[2:]; len(rest) > 0; {
		at, n := binary.Varint(rest)
		length, m := binary.Uvarint(rest[n:])
		from := n + m
		q.Expired = append(q.Expired, state.Deadline{At: at, Key: string(rest[from : from+int(length)])})
		rest = rest[from+int(length):]
	}
	return q
}

// node applies a request of the v2 API.
func (m *model) node(q *state.TreeRequest) string {
	if q.Op == state.TreeExpire {
		for _, d := range q.Expired {
			if m.changed { // each key has its own revision
				m.revision, m.changed = m.at, false
				m.at++
			}
			if b, ok := m.nodes[d.Key]; ok && b.deadline == d.At {
				m.add(d.Key, &mvccpb.KeyValue{Key: []byte(d.Key), ModRevision: m.at})
			}
		}
		if m.changed {
			m.revision, m.changed = m.at, false
		}
		return text(nil, nil, m.revision)
	}
	was := m.get(q.Path, m.revision)
	refuse := func(code int, cause string) string {
		return nodeText(nil, &state.TreeError{Code: code, Cause: cause, Index: state.Revision(m.revision)}, m.revision)
	}
	makes := q.Op == state.TreeCreate || q.Op == state.TreeSet && !q.Refresh
	switch {
	case was == nil && !makes:
		return refuse(100, q.Path)
	case was != nil && q.Op == state.TreeCreate:
		return refuse(105, q.Path)
	case q.Op == state.TreeCompareAndSwap && q.PrevIndex != uint64(was.ModRevision):
		return refuse(101, fmt.Sprintf("[%d != %d]", q.PrevIndex, was.ModRevision))
	}

	c := state.TreeChange{Revision: state.Revision(m.at), Node: &state.Node{
		Path: q.Path, Value: q.Value, Created: state.Revision(m.at), Modified: state.Revision(m.at), Deadline: q.Deadline,
	}}
	if was != nil {
		b := m.nodes[q.Path]
		c.Prev = &state.Node{
			Path: q.Path, Value: string(was.Value), Modified: state.Revision(was.ModRevision),
			Created: state.Revision(was.ModRevision), Deadline: b.deadline,
		}
		if b.created != 0 {
			c.Prev.Created = state.Revision(b.created)
		}
		if q.Refresh {
			c.Node.Value = string(was.Value)
		}
	}
	kv := &mvccpb.KeyValue{Key: []byte(q.Path), Value: []byte(c.Node.Value), CreateRevision: m.at, ModRevision: m.at, Version: 1}
	if was != nil {
		kv.CreateRevision, kv.Version = was.CreateRevision, was.Version+1
	}
	c.Refresh = q.Refresh
	switch q.Op {
	case state.TreeSet:
		c.Action = "set"
	case state.TreeCreate:
		c.Action = "create"
		if c.Refresh = false; q.Refresh {
			kv.Value = nil
		}
	case state.TreeUpdate:
		c.Action, c.Node.Created = "update", c.Prev.Created
	case state.TreeCompareAndSwap:
		c.Action, c.Node.Created = "compareAndSwap", c.Prev.Created
	case state.TreeDelete:
		c.Action, c.Refresh = "delete", false
		c.Node = &state.Node{Path: q.Path, Created: c.Prev.Created, Modified: c.Revision}
		kv = &mvccpb.KeyValue{Key: kv.Key, ModRevision: m.at}
	}
	m.add(q.Path, kv)
	if kv.Version > 0 {
		m.nodes[q.Path] = nodeData{int64(c.Node.Created), q.Deadline}
	}
	return nodeText(&c, nil, m.at)
}

// outcomeText returns the outcome of a command as text.
func outcomeText(o state.Outcome) string {
	if o.Change != nil || o.TreeError != nil {
		return nodeText(o.Change, o.TreeError, int64(o.Revision))
	}
	return text(o.Response, o.Refusal, int64(o.Revision))
}

func nodeText(c *state.TreeChange, e *state.TreeError, revision int64) string {
	if e != nil {
		return fmt.Sprintf("%s: %d %s %d @%d", fault.TreeRefused.Text, e.Code, e.Cause, e.Index, revision)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s %v %+v", c.Action, c.Refresh, *c.Node)
	if c.Prev != nil {
		fmt.Fprintf(&b, " was %+v", *c.Prev)
	}
	fmt.Fprintf(&b, " @%d", revision)
	return b.String()
}

// checkDeadlines compares a member's deadlines with those of the model.
func (o *oracle) checkDeadlines(m *member) {
	var want []state.Deadline
	for key, b := range o.model.nodes {
		if b.deadline != 0 {
			want = append(want, state.Deadline{At: b.deadline, Key: key})
		}
	}
	slices.SortFunc(want, state.Deadline.Compare)
	if got := slices.Collect(m.state.View().Deadlines()); !slices.Equal(got, want) {
		o.w.fail("%v has the deadlines %v, expected %v", m, got, want)
	}
}
