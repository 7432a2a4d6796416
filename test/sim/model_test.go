//go:build process

package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// model is a simple implementation of the store that keeps every version of every
// key.
type model struct {
	revision, compacted int64
	keys                []*versions // by name
	at                  int64       // revision of the current command
	changed             bool
	changes             []change // of keys, oldest first
	format              uint32
	members             []*pb.Member // by id
	removed             []uint64
	leases              []*lease // by id
	granting            uint64   // since of leases that are granted now
	nodes               map[string]nodeData
	accounts            *accounts
	executions          []execution
	expiredUpTo         uint64       // the index up to which the records of IDs are dropped
	stopped             bool         // an alarm has stopped all changes of data
	addsWitness         bool         // the current command adds a witness, if it adds a member
	refusal             *fault.Fault // of the last command, except for one of the v2 API
}

// lease is a lease that exists.
type lease struct {
	id, ttl, remaining int64
	since              uint64
}

type versions struct {
	name string
	all  []*mvccpb.KeyValue // oldest first; a deletion has version 0
}

// newModel returns the model of a new cluster. One of the initial members may be a witness.
func newModel(initialMembers int, witness uint64) *model {
	m := &model{revision: 1, compacted: -1, nodes: map[string]nodeData{}, accounts: noAccounts}
	for id := uint64(1); id <= uint64(initialMembers); id++ {
		m.members = append(m.members, &pb.Member{ID: id, PeerURLs: []string{peerURL(id)}})
		if id == witness {
			commandpb.MarkWitness(m.members[id-1])
		}
	}
	return m
}

func (m *model) find(name string) (int, bool) {
	return slices.BinarySearchFunc(m.keys, name, func(h *versions, name string) int { return cmp.Compare(h.name, name) })
}

// get returns the value of a key at a revision, or nil.
func (m *model) get(name string, at int64) *mvccpb.KeyValue {
	i, ok := m.find(name)
	if !ok {
		return nil
	}
	for _, kv := range slices.Backward(m.keys[i].all) {
		if kv.ModRevision <= at {
			if kv.Version == 0 {
				return nil
			}
			return kv
		}
	}
	return nil
}

func (m *model) add(name string, kv *mvccpb.KeyValue) {
	i, ok := m.find(name)
	if !ok {
		m.keys = slices.Insert(m.keys, i, &versions{name: name})
	}
	m.changes = append(m.changes, change{kv: kv, prev: m.get(name, m.at)})
	m.keys[i].all = append(m.keys[i].all, kv)
	m.changed = true
	delete(m.nodes, name)
}

// span calls visit for the keys in a range that exist at a revision.
func (m *model) span(key, end []byte, at int64, visit func(*mvccpb.KeyValue)) {
	i, _ := m.find(string(key))
	for ; i < len(m.keys); i++ {
		name := m.keys[i].name
		if len(end) == 0 && name != string(key) || len(end) > 0 && string(end) != "\x00" && name >= string(end) {
			return
		}
		if kv := m.get(name, at); kv != nil {
			visit(kv)
		}
	}
}

func (m *model) readable(at int64) *fault.Fault {
	switch {
	case at > m.revision:
		return fault.FutureRevision
	case at > 0 && at < m.compacted:
		return fault.Compacted
	}
	return nil
}

func (m *model) read(q *pb.RangeRequest, now int64) *pb.RangeResponse {
	at := q.Revision
	if at <= 0 {
		at = now
	}
	r := &pb.RangeResponse{}
	m.span(q.Key, q.RangeEnd, at, func(kv *mvccpb.KeyValue) {
		r.Count++
		if q.Limit > 0 && r.Count > q.Limit {
			r.More = true
			return
		}
		r.Kvs = append(r.Kvs, kv)
	})
	return r
}

func (m *model) put(q *pb.PutRequest) *pb.PutResponse {
	old := m.get(string(q.Key), m.at)
	kv := &mvccpb.KeyValue{Key: q.Key, Value: q.Value, CreateRevision: m.at, ModRevision: m.at, Version: 1, Lease: q.Lease}
	if old != nil {
		kv.CreateRevision, kv.Version = old.CreateRevision, old.Version+1
		if q.IgnoreValue {
			kv.Value = old.Value
		}
	}
	m.add(string(q.Key), kv)
	if !q.PrevKv {
		old = nil
	}
	return &pb.PutResponse{PrevKv: old}
}

func (m *model) delete(q *pb.DeleteRangeRequest) *pb.DeleteRangeResponse {
	r := &pb.DeleteRangeResponse{}
	var gone []*mvccpb.KeyValue
	m.span(q.Key, q.RangeEnd, m.at, func(kv *mvccpb.KeyValue) { gone = append(gone, kv) })
	for _, kv := range gone {
		r.Deleted++
		if q.PrevKv {
			r.PrevKvs = append(r.PrevKvs, kv)
		}
		m.add(string(kv.Key), &mvccpb.KeyValue{Key: kv.Key, ModRevision: m.at})
	}
	return r
}

func (m *model) holds(c *pb.Compare) bool {
	kv := m.get(string(c.Key), m.revision)
	if kv == nil {
		if c.Target == pb.Compare_VALUE {
			return false
		}
		kv = &mvccpb.KeyValue{}
	}
	var order int
	switch c.Target {
	case pb.Compare_VERSION:
		order = cmp.Compare(kv.Version, c.GetVersion())
	case pb.Compare_CREATE:
		order = cmp.Compare(kv.CreateRevision, c.GetCreateRevision())
	case pb.Compare_MOD:
		order = cmp.Compare(kv.ModRevision, c.GetModRevision())
	case pb.Compare_VALUE:
		order = cmp.Compare(string(kv.Value), string(c.GetValue()))
	}
	switch c.Result {
	case pb.Compare_EQUAL:
		return order == 0
	case pb.Compare_NOT_EQUAL:
		return order != 0
	case pb.Compare_GREATER:
		return order > 0
	default:
		return order < 0
	}
}

func (m *model) txn(q *pb.TxnRequest) (*pb.TxnResponse, *fault.Fault) {
	r := &pb.TxnResponse{Succeeded: true}
	ops := q.Success
	for _, c := range q.Compare {
		if !m.holds(c) {
			r.Succeeded, ops = false, q.Failure
		}
	}
	for _, op := range ops {
		if put := op.GetRequestPut(); put != nil {
			if f := m.checkLease(put); f != nil {
				return nil, f
			}
		}
		if read := op.GetRequestRange(); read != nil {
			if f := m.readable(read.Revision); f != nil {
				return nil, f
			}
		}
	}
	for _, op := range ops {
		a := &pb.ResponseOp{}
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			a.Response = &pb.ResponseOp_ResponsePut{ResponsePut: m.put(op.RequestPut)}
		case *pb.RequestOp_RequestDeleteRange:
			a.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: m.delete(op.RequestDeleteRange)}
		case *pb.RequestOp_RequestRange:
			a.Response = &pb.ResponseOp_ResponseRange{ResponseRange: m.read(op.RequestRange, m.at)}
		}
		r.Responses = append(r.Responses, a)
	}
	return r, nil
}

// command applies the command of an operation in an entry of a term.
func (m *model) command(o *op, term uint64) string {
	if o.term != 0 && o.term != term {
		return text(nil, fault.LeaderChanged, m.revision)
	}
	if m.stopped && o.kind < opAlarm {
		m.refusal = fault.Corrupt
		return text(nil, m.refusal, m.revision)
	}
	if m.refusal = m.accounts.refuse(m.format, o.principal, o.request, m.leaseKeys); m.refusal != nil {
		return text(nil, m.refusal, m.revision)
	}
	m.addsWitness = o.kind == opAddWitness
	if m.granting = 0; m.format >= 6 {
		m.granting = uint64(o.index)
	}
	m.expiredUpTo = max(m.expiredUpTo, o.expiresUpTo)
	if o.attemptOf != nil {
		return m.attempt(o)
	}
	return m.do(o.request)
}

// do applies a request and returns the response as text.
func (m *model) do(q any) string {
	m.at, m.changed = m.revision+1, false
	var response any
	var refusal *fault.Fault
	switch q := q.(type) {
	case nodeRequest:
		response := m.node(&q.TreeRequest)
		if m.changed {
			m.revision = m.at
		}
		return response
	case *pb.PutRequest:
		if refusal = m.checkLease(q); refusal != nil {
			break
		}
		if q.IgnoreValue && m.get(string(q.Key), m.revision) == nil {
			refusal = fault.KeyNotFound
			break
		}
		response = m.put(q)
	case *commandpb.TimestampRequest: // changes no keys
	case *pb.DeleteRangeRequest:
		response = m.delete(q)
	case *pb.TxnRequest:
		response, refusal = m.txn(q)
	case *pb.CompactionRequest:
		switch {
		case q.Revision <= m.compacted:
			refusal = fault.Compacted
		case q.Revision > m.revision:
			refusal = fault.FutureRevision
		default:
			m.compacted = q.Revision
			response = &pb.CompactionResponse{}
		}
	case *pb.RangeRequest:
		if refusal = m.readable(q.Revision); refusal == nil {
			response = m.read(q, m.revision)
		}
	case *pb.LeaseGrantRequest:
		if m.lease(q.ID) != nil {
			refusal = fault.LeaseExists
			break
		}
		m.leases = append(m.leases, &lease{id: q.ID, ttl: q.TTL, since: m.granting})
		slices.SortFunc(m.leases, func(a, b *lease) int { return cmp.Compare(a.id, b.id) })
		response = &pb.LeaseGrantResponse{ID: q.ID, TTL: q.TTL}
	case *pb.LeaseRevokeRequest:
		if !m.endLease(q.ID) {
			refusal = fault.LeaseNotFound
			break
		}
		response = &pb.LeaseRevokeResponse{}
	case *commandpb.LeaseExpireRequest:
		// Each lease expires at its own revision.
		for _, one := range q.Leases {
			if m.changed {
				m.revision, m.changed = m.at, false
				m.at++
			}
			if l := m.lease(one.ID); l != nil && l.since == one.Since {
				m.endLease(one.ID)
			}
		}
	case *pb.LeaseCheckpointRequest:
		for _, one := range q.Checkpoints {
			if l := m.lease(one.ID); l != nil {
				l.remaining = min(one.Remaining_TTL, l.ttl) // The ID may belong to a new lease.
			}
		}
	case *commandpb.AuthRequest:
		m.accounts, refusal = m.accounts.with(q)
	case *pb.AlarmRequest:
		m.stopped = true
		response = &pb.AlarmResponse{}
	default:
		response, refusal = m.change(q)
	}
	if m.changed {
		m.revision = m.at
	}
	m.refusal = refusal
	return text(response, refusal, m.revision)
}

// checkLease refuses a put with a lease that does not exist.
func (m *model) checkLease(q *pb.PutRequest) *fault.Fault {
	if q.Lease != 0 && m.lease(q.Lease) == nil {
		return fault.LeaseNotFound
	}
	return nil
}

func (m *model) lease(id int64) *lease {
	for _, l := range m.leases {
		if l.id == id {
			return l
		}
	}
	return nil
}

// endLease removes a lease and its keys. It returns false if the lease does not
// exist.
func (m *model) endLease(id int64) bool {
	if m.lease(id) == nil {
		return false
	}
	m.leases = slices.DeleteFunc(m.leases, func(l *lease) bool { return l.id == id })
	var gone []*mvccpb.KeyValue
	m.span([]byte{0}, []byte{0}, m.revision, func(kv *mvccpb.KeyValue) {
		if kv.Lease == id {
			gone = append(gone, kv)
		}
	})
	for _, kv := range gone {
		m.add(string(kv.Key), &mvccpb.KeyValue{Key: kv.Key, ModRevision: m.at})
	}
	return true
}

func (m *model) member(id uint64) *pb.Member {
	for _, one := range m.members {
		if one.ID == id {
			return one
		}
	}
	return nil
}

// isWitness reports whether a member is a witness.
func (m *model) isWitness(id uint64) bool {
	one := m.member(id)
	return one != nil && commandpb.IsWitness(one)
}

// change changes the members.
func (m *model) change(q any) (response any, refusal *fault.Fault) {
	holder := func(urls []string, but uint64) *pb.Member {
		i := slices.IndexFunc(m.members, func(one *pb.Member) bool { return one.ID != but && one.PeerURLs[0] == urls[0] })
		if i < 0 {
			return nil
		}
		return m.members[i]
	}
	switch q := q.(type) {
	case *commandpb.MemberAddRequest:
		learners := uint64(0)
		for _, one := range m.members {
			if one.IsLearner {
				learners++
			}
		}
		switch {
		case m.addsWitness && slices.ContainsFunc(m.members, commandpb.IsWitness):
			return nil, fault.WitnessExists
		case slices.Contains(m.removed, q.ID):
			return nil, fault.MemberNotFound
		case m.member(q.ID) != nil:
			return nil, fault.MemberExists
		case holder(q.PeerURLs, 0) != nil:
			return nil, fault.PeerURLExists
		case q.IsLearner && !m.addsWitness && learners >= q.GetLearnersMax():
			return nil, fault.TooManyLearners
		}
		added := &pb.Member{ID: q.ID, PeerURLs: q.PeerURLs, IsLearner: q.IsLearner}
		if m.addsWitness {
			commandpb.MarkWitness(added)
		}
		m.members = append(m.members, added)
		slices.SortFunc(m.members, func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) })
		return &pb.MemberAddResponse{Members: m.members}, nil
	case *pb.MemberRemoveRequest:
		serves := func(one *pb.Member) bool { return one.ID != q.ID && !one.IsLearner && !commandpb.IsWitness(one) }
		if m.member(q.ID) == nil {
			return nil, fault.MemberNotFound
		} else if slices.ContainsFunc(m.members, commandpb.IsWitness) && !slices.ContainsFunc(m.members, serves) {
			return nil, fault.LastWithData
		}
		m.members = slices.DeleteFunc(m.members, func(one *pb.Member) bool { return one.ID == q.ID })
		m.removed = append(m.removed, q.ID)
		slices.Sort(m.removed)
		return &pb.MemberRemoveResponse{Members: m.members}, nil
	case *pb.MemberUpdateRequest:
		one, other := m.member(q.ID), holder(q.PeerURLs, q.ID)
		switch {
		case one == nil:
			return nil, fault.MemberNotFound
		case other != nil && m.format < 6:
			return nil, fault.PeerURLExists
		case other != nil: // the cluster itself says that the member has moved there
			other.PeerURLs = one.PeerURLs
		}
		one.PeerURLs = q.PeerURLs
		return &pb.MemberUpdateResponse{Members: m.members}, nil
	case *pb.MemberPromoteRequest:
		one := m.member(q.ID)
		switch {
		case one == nil:
			return nil, fault.MemberNotFound
		case !one.IsLearner:
			return nil, fault.NotLearner
		}
		one.IsLearner = false
		return &pb.MemberPromoteResponse{Members: m.members}, nil
	case *pb.Member:
		one := m.member(q.ID)
		if one == nil {
			return nil, fault.MemberNotFound
		}
		one.Name, one.ClientURLs = q.Name, q.ClientURLs
		return &pb.MemberUpdateResponse{Members: m.members}, nil
	}
	panic(fmt.Sprintf("the model does not support %T", q))
}

// membersText returns members as text, for comparison.
func membersText(members []*pb.Member) string {
	var b strings.Builder
	for _, one := range members {
		fmt.Fprintf(&b, " %d %q %v %v %v %v", one.ID, one.Name, one.PeerURLs, one.ClientURLs, one.IsLearner, commandpb.IsWitness(one))
	}
	return b.String()
}

// readAt returns the response to a range request at a revision of the store. The
// model does not know what was compacted at that time, so it accepts a refusal
// that is possible.
func (m *model) readAt(q *pb.RangeRequest, now int64, response string) string {
	switch {
	case q.Revision > now:
		return text(nil, fault.FutureRevision, now)
	case q.Revision > 0 && q.Revision < m.compacted && strings.HasPrefix(response, fault.Compacted.Text):
		return text(nil, fault.Compacted, now)
	}
	return text(m.read(q, now), nil, now)
}

// text returns a response as text, for comparison: its content without the header,
// and the revision.
func text(response any, refusal *fault.Fault, revision int64) string {
	var b strings.Builder
	if refusal != nil {
		b.WriteString(refusal.Text)
	} else {
		write(&b, response)
	}
	fmt.Fprintf(&b, " @%d", revision)
	return b.String()
}

func write(b *strings.Builder, response any) {
	pairs := func(kvs ...*mvccpb.KeyValue) {
		for _, kv := range kvs {
			if kv != nil {
				fmt.Fprintf(b, " %s=%s(%d,%d,%d,%d)", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
			}
		}
	}
	switch r := response.(type) {
	case *pb.PutResponse:
		b.WriteString("put")
		pairs(r.PrevKv)
	case *pb.DeleteRangeResponse:
		fmt.Fprintf(b, "deleted %d", r.Deleted)
		pairs(r.PrevKvs...)
	case *pb.RangeResponse:
		fmt.Fprintf(b, "range %d %v", r.Count, r.More)
		pairs(r.Kvs...)
	case *pb.CompactionResponse:
		b.WriteString("compacted")
	case *pb.LeaseGrantResponse:
		fmt.Fprintf(b, "granted %d for %d", r.ID, r.TTL)
	case *pb.TxnResponse:
		fmt.Fprintf(b, "txn %v", r.Succeeded)
		for _, op := range r.Responses {
			b.WriteString("; ")
			switch op := op.Response.(type) {
			case *pb.ResponseOp_ResponsePut:
				write(b, op.ResponsePut)
			case *pb.ResponseOp_ResponseDeleteRange:
				write(b, op.ResponseDeleteRange)
			case *pb.ResponseOp_ResponseRange:
				write(b, op.ResponseRange)
			}
		}
	case interface{ GetMembers() []*pb.Member }:
		b.WriteString("members" + membersText(r.GetMembers()))
	default:
		fmt.Fprintf(b, "%T", response)
	}
}
