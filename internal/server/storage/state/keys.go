package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// putFields are the fields of a PutRequest. Puts are decoded into this struct,
// which needs no allocation. The byte slices are parts of the encoded command.
type putFields struct {
	key, value               []byte
	lease                    int64
	prev                     bool
	ignoreValue, ignoreLease bool
}

func fieldsOf(m *pb.PutRequest) putFields {
	return putFields{m.Key, m.Value, m.Lease, m.PrevKv, m.IgnoreValue, m.IgnoreLease}
}

func (b *batch) put(encoded []byte) (Outcome, error) {
	var m pb.PutRequest
	if !wire.Put(encoded, &m) {
		return refuse(fault.Malformed), nil
	}
	p := fieldsOf(&m)
	if err := p.check(); err != nil {
		return refused(err)
	}
	if err := b.access.put(p); err != nil {
		return refused(err)
	}
	if err := b.checkPut(p, b.keys.View()); err != nil {
		return refused(err)
	}

	prev, err := b.doPut(p)
	if err != nil {
		return Outcome{}, err
	}

	o := Outcome{Events: b.seal()}
	if b.needsOutcomes {
		r := b.newPutResponse()
		r.header.Revision = int64(b.keys.Revision())
		r.response.Header = &r.header
		r.response.PrevKv = prev
		o.Response = &r.response
	}
	return o, nil
}

// warm passes the keys that some commands will probably write to mvcc.Writer.Warm.
func (b *batch) warm(commands [][]byte) {
	if len(commands) < 4 { // too few cache misses to overlap
		return
	}
	keys := make([][]byte, 0, mvcc.WarmKeys)
	for _, encoded := range commands {
		switch c, _ := parseCommand(encoded); c.Kind {
		case Put:
			keys = append(keys, wire.PutKey(c.Encoded))
		case Txn:
			keys = append(keys, wire.ComparedKey(c.Encoded))
		}
	}
	b.keys.Warm(keys)
}

type putResponse struct {
	response pb.PutResponse
	header   pb.ResponseHeader
}

// newPutResponse returns an empty response. Most commands are puts, so one
// allocation holds the responses of all commands of the batch.
func (b *batch) newPutResponse() *putResponse {
	if len(b.putResponses) == 0 {
		b.putResponses = make([]putResponse, max(1, b.commands))
	}
	first := &b.putResponses[0]
	b.putResponses = b.putResponses[1:]
	return first
}

// checkPut makes the checks of a put that depend on the state.
func (b *batch) checkPut(p putFields, at mvcc.View) error {
	if p.lease != 0 && !b.next.leases.Has(LeaseID(p.lease)) {
		return fault.LeaseNotFound
	}
	if (p.ignoreValue || p.ignoreLease) && !at.Get(p.key).Exists() {
		return fault.KeyNotFound
	}
	return nil
}

// doPut applies a put that was checked, alone or in a transaction. It returns the
// previous pair if the response contains it.
func (b *batch) doPut(p putFields) (prev *mvccpb.KeyValue, err error) {
	if p.prev || p.ignoreValue || p.ignoreLease {
		before := b.keys.Get(p.key)
		if p.ignoreLease {
			p.lease = before.Lease
		}
		if p.ignoreValue {
			if p.value, err = before.Value(); err != nil {
				return nil, err
			}
		}
		if p.prev && b.needsOutcomes && before.Exists() {
			if prev, err = messageOf(before); err != nil {
				return nil, err
			}
		}
	}
	b.store(p.key, p.value, p.lease)
	return prev, nil
}

// store sets a key, attaches it to a lease (0 is none) instead of its previous one,
// and removes its deadline. It returns the key as a string that the store keeps.
func (b *batch) store(key, value []byte, id int64) string {
	stored, was := b.keys.Put(key, value, id)
	if was.Lease != id {
		b.next.leases = b.next.leases.Move(stored, LeaseID(was.Lease), LeaseID(id))
	}
	if was.Note != "" {
		b.next.deadlines = b.next.deadlines.Without(stored, was.Note)
	}
	return stored
}

func (b *batch) deleteRange(q *pb.DeleteRangeRequest) (Outcome, error) {
	if err := CheckDeleteRange(q); err != nil {
		return refused(err)
	}
	if err := b.access.deleteRange(q); err != nil {
		return refused(err)
	}

	response, err := b.doDelete(q)
	if err != nil {
		return Outcome{}, err
	}

	o := Outcome{Events: b.seal()}
	if b.needsOutcomes {
		response.Header = header(b.keys.Revision())
		o.Response = response
	}
	return o, nil
}

// doDelete applies a deletion, alone or in a transaction.
func (b *batch) doDelete(q *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	response := new(pb.DeleteRangeResponse)
	var err error
	response.Deleted, err = b.keys.DeleteRange(Span{Key: q.Key, End: q.RangeEnd}, func(key string, p mvcc.Pair) error {
		b.detach(key, p)
		if !q.PrevKv || !b.needsOutcomes {
			return nil
		}
		kv, err := messageOf(p)
		response.PrevKvs = append(response.PrevKvs, kv)
		return err
	})
	b.recordFact(response.Deleted)
	return response, err
}

// detach removes a key that is about to be deleted from its lease, and removes its
// deadline.
func (b *batch) detach(key string, p mvcc.Pair) {
	b.next.leases = b.next.leases.Move(key, LeaseID(p.Lease), 0)
	if note := p.Note(); note != "" {
		b.next.deadlines = b.next.deadlines.Without(key, note)
	}
}

func (b *batch) compact(q *pb.CompactionRequest) (Outcome, error) {
	at := Revision(q.Revision)
	if at <= b.keys.Compacted() {
		return refuse(fault.Compacted), nil
	}
	if at > b.keys.Revision() {
		return refuse(fault.FutureRevision), nil
	}

	// Readers may still have a view from before this compaction, so the timeline ends at the previous one.
	if b.next.Format >= timelineFormat {
		b.next.timeline.Compact(&b.rows, b.rows.batch, b.keys.Compacted())
	}
	b.keys.Compact(at)

	return Outcome{Response: &pb.CompactionResponse{Header: header(b.keys.Revision())}}, nil
}

func messageOf(p mvcc.Pair) (*mvccpb.KeyValue, error) {
	encoded, err := p.Bytes()
	if err != nil {
		return nil, err
	}
	return DecodePair(encoded), nil
}

// Metadata returns the version and the lease of a pair of an Event.
func Metadata(pair []byte) (version, lease int64) { return mvcc.Metadata(pair) }

// DecodePair decodes a pair of an Answer or an Event.
func DecodePair(encoded []byte) *mvccpb.KeyValue {
	kv := new(mvccpb.KeyValue)
	err := proto.Unmarshal(encoded, kv)
	must(err == nil, "stored pairs can be decoded")
	return kv
}
