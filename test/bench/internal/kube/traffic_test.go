package kube

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// store executes the requests of the model in memory.
type store struct {
	revision int64
	keys     map[string]*mvccpb.KeyValue
	verbs    map[verb]int
}

func (s *store) execute(t *testing.T, method load.Method, request []byte) []byte {
	var response proto.Message
	var read pb.RangeRequest
	var txn pb.TxnRequest
	switch {
	case method == load.KVRange && proto.Unmarshal(request, &read) == nil:
		s.verbs[get]++
		response = &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{s.keys[string(read.Key)]}}
	case method == load.KVTxn && proto.Unmarshal(request, &txn) == nil:
		response = s.write(&txn)
	default:
		t.Fatalf("request %x of method %v", request, method)
	}
	encoded, err := proto.Marshal(response)
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func (s *store) write(txn *pb.TxnRequest) *pb.TxnResponse {
	key, put := string(txn.Compare[0].Key), txn.Success[0].GetRequestPut()
	switch old := s.keys[key]; {
	case old.GetModRevision() != txn.Compare[0].GetModRevision():
		return &pb.TxnResponse{}
	case put == nil:
		s.verbs[remove]++
	case old == nil:
		s.verbs[create]++
	default:
		s.verbs[update]++
	}
	s.revision++
	if delete(s.keys, key); put != nil {
		s.keys[key] = &mvccpb.KeyValue{ModRevision: s.revision, Value: put.Value}
	}
	return &pb.TxnResponse{Succeeded: true, Header: &pb.ResponseHeader{Revision: s.revision}}
}

// podTraffic returns the traffic for 20 pods, and a store that has them.
func podTraffic(t *testing.T) (*traffic, *store) {
	tr := &traffic{resource: pods, step: &step{limit: time.Hour}, rate: 1, objects: make([]object, 20)}
	tr.step.Context, tr.step.abort = context.WithCancelCause(t.Context())
	s := &store{revision: 1, keys: map[string]*mvccpb.KeyValue{}, verbs: map[verb]int{}}
	for i := range tr.objects {
		tr.objects[i] = object{number: i, revision: 1}
		s.keys[pods.key(&tr.objects[i])] = &mvccpb.KeyValue{ModRevision: 1}
	}
	return tr, s
}

func TestTraffic_ReplacesPodsWithoutConflicts(t *testing.T) {
	tr, s := podTraffic(t)
	callers, responses := make([]load.Caller, tr.callers()), make([][]byte, tr.callers())
	const turns = 12_000
	for turn := range turns { // with all callers in flight
		i := turn % len(callers)
		if callers[i] == nil {
			callers[i] = tr.Caller(i, len(callers), nil)
		} else if err := callers[i].Check(responses[i]); err != nil {
			t.Fatal(err)
		}
		method, request := callers[i].Request(nil, uint64(turn))
		responses[i] = s.execute(t, method, request)
	}
	for v, perCycle := range map[verb]int{get: 4, create: 1, update: 6, remove: 1} {
		if got, want := s.verbs[v], turns/12*perCycle; max(got-want, want-got) > perCycle*len(tr.objects) {
			t.Errorf("verb %d: %d requests, want about %d", v, got, want)
		}
	}
	for i := range tr.objects {
		if s.keys[pods.key(&object{number: i})] != nil {
			t.Errorf("pod %d still has its first name", i)
		}
	}
}

func TestTraffic_DetectsALostWrite(t *testing.T) {
	tr, s := podTraffic(t)
	clear(s.keys)
	c := tr.Caller(0, 1, nil)
	method, request := c.Request(nil, 0)
	if err := c.Check(s.execute(t, method, request)); err == nil || tr.wrong != err {
		t.Errorf("Check returned %v and recorded %v", err, tr.wrong)
	}
}

func TestTraffic_AFailedRequestAbortsTheStep(t *testing.T) {
	tr, _ := podTraffic(t)
	c := tr.Caller(0, 1, nil)
	c.Request(nil, 0)
	c.Request(nil, 1)
	if cause := context.Cause(tr.step); cause != errFailed {
		t.Error(cause)
	}
}
