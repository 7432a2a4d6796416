package state_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

func expireRequests(offset uint64) state.Command {
	return state.Command{Kind: state.ExpireRequests, Encoded: binary.BigEndian.AppendUint64(nil, offset)}
}

func setHistoryID(id, replaces byte) state.Command {
	q := state.HistoryRequest{ID: lineage.ID{id}, Replaces: lineage.ID{replaces}}
	return state.Command{Kind: state.SetHistory, Principal: state.Cluster, Encoded: q.Append(nil)}
}

// withID gives a command an ID and the state machine's current position.
func (b *testMachine) withID(t *testing.T, id any, c state.Command) state.Command {
	c.Identify(fmt.Sprint(id), encode(t, c)[c.HeaderBytes():], state.RequestsOf(b.View()).End)
	return c
}

func (b *testMachine) wantRefusal(t *testing.T, c state.Command, want *fault.Fault) {
	t.Helper()
	before := b.View().Revision
	if o := b.apply(t, c)[0]; o.Refusal != want || o.Revision != before {
		t.Fatalf("refusal %v at revision %d, want %v at %d", o.Refusal, o.Revision, want, before)
	}
}

var increment = state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("counter"), PrevKv: true}}

func TestRequestID_RepetitionsGetTheFirstOutcome(t *testing.T) {
	testenv.SingleGoroutine(t)
	r := generator{rand.New(rand.NewPCG(testenv.Seed(t), 0))}
	m := newTestMachineWithFormat(t, state.Format, false)
	defer func() { m.Close() }()
	var commands []state.Command
	var outcomes []state.Outcome
	for len(commands) < 3000 {
		c := r.command(int64(m.View().Revision), 0)
		if !c.Kind.TakesID() {
			continue
		}
		c = m.withID(t, len(commands), c)
		twice := m.apply(t, c, c)
		if twice[1].Revision != twice[0].Revision || twice[1].Refusal != twice[0].Refusal {
			t.Fatalf("%v twice in one entry: %+v", c.Request, twice)
		}
		commands, outcomes = append(commands, c), append(outcomes, twice[0])
		switch len(commands) % 1000 {
		case 300:
			restoreToNewMachine(t, m)
		case 600:
			if err := m.Flush(); err != nil {
				t.Fatal(err)
			}
			m.crash(t, 0)
		}

		i := r.IntN(len(commands))
		first, again := outcomes[i], m.apply(t, commands[i])[0]
		if again.Refusal != first.Refusal || again.Revision != twice[0].Revision || len(again.Leases) > 0 {
			t.Fatalf("%v: first %+v, then %+v", commands[i].Request, first, again)
		}
		if d := diff(first.Response, again.Response); d != "" {
			t.Fatalf("%v: -first +repeated\n%s", commands[i].Request, d)
		}
	}
}

func TestRequestID_ReproducesARangeBetweenChanges(t *testing.T) {
	r := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	m := newTestMachineWithFormat(t, state.Format, false)
	const keys = 8
	key := func(i int) []byte { return []byte{'k', byte('0' + i)} }
	for round := range 500 {
		var ops []*pb.RequestOp
		for _, i := range r.Perm(keys)[:5] {
			change := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(i), Value: key(r.IntN(keys))}}}
			if r.IntN(3) == 0 {
				change.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key(i), PrevKv: true}}
			}
			ops = append(ops, change, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{
				Key: key(r.IntN(3)), RangeEnd: key(keys - r.IntN(3)), Limit: r.Int64N(4),
				SortOrder: pb.RangeRequest_SortOrder(r.IntN(3)), SortTarget: pb.RangeRequest_SortTarget(r.IntN(5)),
				KeysOnly: r.IntN(4) == 0, CountOnly: r.IntN(8) == 0, MinModRevision: r.Int64N(2) * int64(m.View().Revision),
			}}})
		}
		c := m.withID(t, round, state.Command{Kind: state.Txn, Request: &pb.TxnRequest{Success: ops}})
		first := m.apply(t, c)[0]
		m.apply(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: key(r.IntN(keys))}})
		if d := diff(first.Response, m.apply(t, c)[0].Response); d != "" || first.Refusal != nil {
			t.Fatalf("%v: refusal %v; -first +repeated\n%s", c.Request, first.Refusal, d)
		}
	}
}

// Like etcd, the state machine lets a nested transaction delete a key that an earlier nested one has put.
func TestRequestID_ReproducesAKeyThatChangesTwice(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	defer func() { m.Close() }()
	nested := func(op *pb.RequestOp) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{op}}}}
	}
	m.apply(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("existing"), Value: []byte("old")}})
	for _, name := range []string{"existing", "new"} {
		key := []byte(name)
		c := m.withID(t, name, state.Command{Kind: state.Txn, Request: &pb.TxnRequest{Success: []*pb.RequestOp{
			nested(&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte("brief")}}}),
			{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}}},
			nested(&pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key, PrevKv: true}}}),
		}}})
		first := m.apply(t, c)[0]
		for _, when := range []string{"at once", "after a restart"} {
			if d := diff(first.Response, m.apply(t, c)[0].Response); d != "" || first.Refusal != nil {
				t.Errorf("%s key, %s: refusal %v; -first +repeated\n%s", name, when, first.Refusal, d)
			}
			if err := m.Flush(); err != nil {
				t.Fatal(err)
			}
			m.crash(t, 0)
		}
	}
}

func TestRequestID_CompactionLosesOnlyPairs(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	create := m.withID(t, "create", state.Command{Kind: state.Txn, Request: &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("counter"), Target: pb.Compare_VERSION}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("counter")}}}},
	}})
	put := m.withID(t, "put", increment)
	first := m.apply(t, create, put, increment, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: 4}})
	again := m.apply(t, create, put)
	if d := diff(first[0].Response, again[0].Response); d != "" {
		t.Errorf("compare-and-swap: -first +repeated\n%s", d)
	}
	if o := again[1]; !o.Repeated || o.Unchanged || o.Response != nil || o.Revision != 4 {
		t.Errorf("a put whose previous value is compacted: %+v", o)
	}
}

func TestRequestID_SaysWhetherALostResponseChangedKeys(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	key, end := []byte("c"), []byte("d")
	read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, RangeEnd: end}}}
	put := func(name string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(name)}}}
	}
	failed := m.withID(t, "failed", state.Command{Kind: state.Txn, Request: &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("counter"), Target: pb.Compare_VERSION}},
		Success: []*pb.RequestOp{put("counter")},
		Failure: []*pb.RequestOp{read},
	}})
	midway := m.withID(t, "midway", state.Command{Kind: state.Txn, Request: &pb.TxnRequest{
		Success: []*pb.RequestOp{put("c1"), read, put("c2")},
	}})
	m.apply(t, increment, failed, midway, increment, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: 4}})
	again := m.apply(t, failed, midway)
	if o := again[0]; !o.Repeated || !o.Unchanged || o.Response != nil {
		t.Errorf("a transaction that has only read: %+v", o)
	}
	if o := again[1]; !o.Repeated || o.Unchanged || o.Response != nil {
		t.Errorf("a transaction that has read between its changes: %+v", o)
	}
}

func TestRequestID_NeedsItsFormatAndHistory(t *testing.T) {
	held := newTestMachineWithFormat(t, 9, false)
	held.apply(t, setHistoryID(1, 0))
	held.wantRefusal(t, held.withID(t, 1, increment), fault.NotCapable)
	if position := state.RequestsOf(held.View()).End; position != (requestid.Position{}) {
		t.Errorf("format 9 has the position %v", position)
	}

	m := newTestMachineWithFormat(t, state.Format, false)
	m.apply(t, setHistoryID(1, 0))
	late := m.withID(t, 1, increment)
	m.apply(t, setHistoryID(2, 1))
	m.wantRefusal(t, late, fault.AttemptTooOld)

	ahead := m.withID(t, 2, increment)
	ahead.ID.Since.Offset++
	m.wantRefusal(t, ahead, fault.AttemptTooOld)
}

func TestRequestID_RecordsAreBounded(t *testing.T) {
	testenv.SingleGoroutine(t)
	const bytesMax = 8 << 20
	m := newTestMachineWithFormat(t, state.Format, true)
	defer func() { m.Close() }()
	oldest := m.withID(t, "oldest", increment)
	m.apply(t, oldest)
	entry := make([]state.Command, 1000)
	for n := 0; state.RequestsOf(m.View()).End.Offset <= bytesMax; {
		m.wantRefusal(t, oldest, nil)
		for i := range entry {
			entry[i] = m.withID(t, n, state.Command{Kind: state.LeaseRevoke, Encoded: []byte{}})
			n++
		}
		m.apply(t, entry...)
	}
	restoreToNewMachine(t, m)
	records := state.RequestsOf(m.View())
	if size := records.End.Offset - records.Start; size > bytesMax || !records.Has(entry[0].ID) {
		t.Errorf("the records have %d bytes, and contain the newest: %v", size, records.Has(entry[0].ID))
	}
	m.wantRefusal(t, oldest, fault.AttemptTooOld)

	m.apply(t, expireRequests(records.End.Offset))
	restoreToNewMachine(t, m)
	m.wantRefusal(t, entry[0], fault.AttemptTooOld)
}

// Members of different versions must compute the same IDs, and write the same rows.
func TestRequestID_KeepsItsEncoding(t *testing.T) {
	m := newTestMachineWithFormat(t, 10, false)
	m.apply(t, setHistoryID(1, 0))
	put := increment
	put.Principal.User = "ann"
	put = m.withID(t, "put", put)
	remove := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("counter")}}
	m.apply(t, put,
		m.withID(t, "txn", state.Command{Kind: state.Txn, Request: &pb.TxnRequest{Success: []*pb.RequestOp{{Request: remove}}}}),
		m.withID(t, "grant", state.Command{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 7, TTL: 60}}),
		m.withID(t, "refused", state.Command{Kind: state.LeaseRevoke, Request: &pb.LeaseRevokeRequest{ID: 8}}))
	m.apply(t, expireRequests(1))
	const want = "fd1755c33c913f04bb43fa819439b4ddb501000000000000000000000000000000010003616e6e ca4fcedd18c0ce17"
	if got := fmt.Sprintf("%x %x", encode(t, put)[:put.HeaderBytes()], m.View().Checksum); got != want {
		t.Errorf("command header and checksum are %s, want %s", got, want)
	}
}
