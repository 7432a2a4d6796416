package model

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

var (
	root   = Client{Name: "root", Protocol: "test", Access: Access{Root: true}}
	reader = Client{Name: "reader", Protocol: "test", Access: Access{Read: []string{"/"}}}
)

// A script plays a store whose key /k has the value a from revision 2, and b from revision 3.
type script struct{ *Ledger }

var key = []byte("/k")

func header(revision int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: revision} }

// version returns /k as a revision has put it.
func version(value string, revision, lease int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: key, Value: []byte(value), CreateRevision: 2, ModRevision: revision, Version: revision - 1, Lease: lease}
}

func putEvent(value string, revision int64) *mvccpb.Event {
	return &mvccpb.Event{Kv: version(value, revision, 0)}
}

func deletion(revision int64) *mvccpb.Event {
	return &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: key, ModRevision: revision}}
}

func (s script) record(events ...*mvccpb.Event) { s.Record(events) }

func (s script) call(c Client, request, response proto.Message, err error) {
	time.Sleep(time.Millisecond)
	o := s.Begin(c, request)
	time.Sleep(time.Millisecond)
	s.End(o, ResultOf(response, err))
}

func (s script) put(value string, revision, lease int64) {
	s.call(root, &pb.PutRequest{Key: key, Value: []byte(value), Lease: lease}, &pb.PutResponse{Header: header(revision)}, nil)
	s.record(&mvccpb.Event{Kv: version(value, revision, lease)})
}

func (s script) get(q *pb.RangeRequest, revision int64, kv *mvccpb.KeyValue) {
	q.Key = key
	s.call(root, q, &pb.RangeResponse{Header: header(revision), Kvs: []*mvccpb.KeyValue{kv}, Count: 1}, nil)
}

// attach puts the key at revision 4 with the lease 7, which has a TTL of five seconds.
func (s script) attach() {
	s.call(root, &pb.LeaseGrantRequest{TTL: 5}, &pb.LeaseGrantResponse{Header: header(3), ID: 7, TTL: 5}, nil)
	s.put("c", 4, 7)
}

func (s script) renew() {
	s.call(root, &pb.LeaseKeepAliveRequest{ID: 7}, &pb.LeaseKeepAliveResponse{ID: 7, TTL: 5}, nil)
}

// watch delivers each event in a response of its own, and then a progress notification.
func (s script) watch(q *pb.WatchCreateRequest, progress int64, events ...*mvccpb.Event) {
	q.Key, q.StartRevision = key, 2
	w := s.Watch(root, q, nil)
	for _, e := range events {
		w.Receive(&pb.WatchResponse{Header: header(3), Events: []*mvccpb.Event{e}})
	}
	w.Receive(&pb.WatchResponse{Header: header(progress)})
}

func TestLedger_FindsEachFault(t *testing.T) {
	timeout, putC := errors.New("timeout"), &pb.PutRequest{Key: key, Value: []byte("c")}
	for name, test := range map[string]struct {
		play func(script)
		want error
	}{
		"a current read":      {func(s script) { s.get(&pb.RangeRequest{}, 3, version("b", 3, 0)) }, nil},
		"a stale read":        {func(s script) { s.get(&pb.RangeRequest{}, 2, version("a", 2, 0)) }, ErrResponse},
		"a serializable read": {func(s script) { s.get(&pb.RangeRequest{Serializable: true}, 2, version("a", 2, 0)) }, nil},
		"a superseded read":   {func(s script) { s.SetSuperseded(true); s.get(&pb.RangeRequest{}, 2, version("a", 2, 0)) }, nil},
		"an old value":        {func(s script) { s.get(&pb.RangeRequest{}, 3, version("a", 2, 0)) }, ErrResponse},
		"a wrong lease":       {func(s script) { s.get(&pb.RangeRequest{}, 3, version("b", 3, 1)) }, ErrResponse},
		"an ignored revision": {func(s script) { s.get(&pb.RangeRequest{Revision: 2}, 3, version("b", 3, 0)) }, ErrResponse},

		"a write without a response": {func(s script) { s.call(root, putC, nil, timeout); s.record(putEvent("c", 4)) }, nil},
		"a write that is repeated":   {func(s script) { s.record(putEvent("b", 4)) }, ErrCause},
		"one without a response that is repeated": {func(s script) {
			s.call(root, putC, nil, timeout)
			s.record(putEvent("c", 4), putEvent("c", 5))
		}, ErrCause},
		"a refused write that is executed": {func(s script) {
			s.call(reader, putC, nil, fault.PermissionRefused)
			s.record(putEvent("c", 4))
		}, ErrCause},
		"a lost write": {func(s script) {
			s.call(root, putC, &pb.PutResponse{Header: header(4)}, nil)
			s.record(&mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("other"), ModRevision: 4}})
		}, ErrEvents},

		"a wrong refusal": {func(s script) { s.call(root, &pb.PutRequest{Key: key, IgnoreValue: true}, nil, fault.KeyNotFound) }, ErrResponse},
		"a wrong denial":  {func(s script) { s.call(reader, &pb.RangeRequest{Key: key}, nil, fault.PermissionRefused) }, ErrAccess},
		"a missing denial": {func(s script) {
			s.call(reader, putC, &pb.PutResponse{Header: header(4)}, nil)
			s.record(putEvent("c", 4))
		}, ErrAccess},

		"a compacted read": {func(s script) {
			s.Compacting(3)
			s.call(root, &pb.RangeRequest{Key: key, Revision: 2}, nil, fault.Compacted)
		}, nil},
		"lost history": {func(s script) { s.call(root, &pb.RangeRequest{Key: key, Revision: 2}, nil, fault.Compacted) }, ErrResponse},
		"an ignored compaction": {func(s script) {
			s.call(root, &pb.CompactionRequest{Revision: 3}, &pb.CompactionResponse{Header: header(3)}, nil)
			s.get(&pb.RangeRequest{Revision: 2}, 3, version("a", 2, 0))
		}, ErrResponse},

		"an expiry":       {func(s script) { s.attach(); time.Sleep(5 * time.Second); s.record(deletion(5)) }, nil},
		"an early expiry": {func(s script) { s.attach(); time.Sleep(4 * time.Second); s.record(deletion(5)) }, ErrCause},
		"an ignored renewal": {func(s script) {
			s.attach()
			time.Sleep(3 * time.Second)
			s.renew()
			time.Sleep(3 * time.Second)
			s.record(deletion(5))
		}, ErrCause},
		"a renewal after the end": {func(s script) {
			s.attach()
			time.Sleep(5 * time.Second)
			s.record(deletion(5))
			_ = s.Check()
			s.renew()
		}, ErrResponse},
		"a missing expiry": {func(s script) { s.attach(); time.Sleep(time.Minute) }, ErrResponse},
		"a revocation that leaves a key": {func(s script) {
			s.attach()
			s.call(root, &pb.LeaseRevokeRequest{ID: 7}, &pb.LeaseRevokeResponse{Header: header(4)}, nil)
		}, ErrResponse},

		"all events":         {func(s script) { s.watch(&pb.WatchCreateRequest{}, 3, putEvent("a", 2), putEvent("b", 3)) }, nil},
		"a missing event":    {func(s script) { s.watch(&pb.WatchCreateRequest{}, 3, putEvent("b", 3)) }, ErrEvents},
		"a repeated event":   {func(s script) { s.watch(&pb.WatchCreateRequest{}, 2, putEvent("a", 2), putEvent("a", 2)) }, ErrEvents},
		"early progress":     {func(s script) { s.watch(&pb.WatchCreateRequest{}, 3, putEvent("a", 2)) }, ErrEvents},
		"no previous pair":   {func(s script) { s.watch(&pb.WatchCreateRequest{PrevKv: true}, 3, putEvent("a", 2), putEvent("b", 3)) }, ErrEvents},
		"a missing revision": {func(s script) { s.record(putEvent("c", 5)) }, ErrEvents},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := script{NewLedger(Options{Prefixes: []string{"/"}, Start: 1, Retention: time.Hour})}
			s.put("a", 2, 0)
			s.put("b", 3, 0)
			test.play(s)
			// A later revision bounds the refusals.
			s.call(root, &pb.RangeRequest{Key: []byte("/none")}, &pb.RangeResponse{Header: header(s.Recorded())}, nil)
			err := s.Check()
			if err == nil {
				err = s.CheckExpiry(time.Second)
			}
			if !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", name, err, test.want)
			}
		})
	}
}

func TestLedger_TransferAddsHalfOfATTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := script{NewLedger(Options{Prefixes: []string{"/"}, Start: 1, Retention: time.Hour})}
		s.put("a", 2, 0)
		s.put("b", 3, 0)
		s.attach() // for 5 s
		time.Sleep(8400 * time.Millisecond)
		if err := errors.Join(s.Check(), s.CheckExpiryAfterTransfer(time.Second)); err != nil {
			t.Errorf("within the limit: %v", err)
		}
		if err := s.CheckExpiry(time.Second); !errors.Is(err, ErrResponse) {
			t.Errorf("without a transfer: got %v, want %v", err, ErrResponse)
		}
		time.Sleep(200 * time.Millisecond)
		if err := s.CheckExpiryAfterTransfer(time.Second); !errors.Is(err, ErrResponse) {
			t.Errorf("beyond the limit: got %v, want %v", err, ErrResponse)
		}
	})
}

func TestGenerator_ReachesEachOutcome(t *testing.T) {
	l, random, unique := NewLedger(Options{Prefixes: []string{"/a/", "/b/"}, Start: 1}), rand.New(rand.NewPCG(1, 1)), 0
	l.leases = append(l.leases, &lease{id: 7, seconds: 5})
	access := Access{Read: []string{"/a/", "/b/"}, Write: []string{"/a/"}}
	g := l.Generator(random, access, func() string { unique++; return fmt.Sprint(unique) })
	seen := map[any]int{}
	for range 5000 {
		o := l.store.execute(g.Request(), conditions{access, l.recorded, l.recorded - 20, pick[int64](g, 0, 5)})
		l.Record(o.Events)
		seen[o.Refusal]++
		if txn, ok := o.Response.(*pb.TxnResponse); ok {
			seen[txn.Succeeded]++
		}
	}
	for _, refusal := range Refusals {
		if seen[refusal] == 0 {
			t.Errorf("no request yields %q", refusal)
		}
	}
	if seen[true] < 100 || seen[false] < 100 {
		t.Errorf("%d transactions succeed, and %d fail", seen[true], seen[false])
	}
}
