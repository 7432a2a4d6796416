package state_test

import (
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

func TestTxn_CostIsLimited(t *testing.T) {
	testenv.SingleGoroutine(t)
	const keys = 1000
	var beds []*testMachine // by format, from 1
	for format := uint32(1); format <= 2; format++ {
		b := newTestMachine(t, false)
		defer b.Close()
		if format > 1 {
			b.apply(t, state.Command{Kind: state.RaiseFormat, Encoded: state.FormatRequest{Format: format, Members: []state.MemberID{1}}.Append(nil)})
		}
		for i := range keys {
			b.apply(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: make([]byte, 4)}})
		}
		b.apply(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)}})
		beds = append(beds, b)
	}

	from, end := []byte("k"), []byte("l")
	compare := func(n int) (all []*pb.Compare) {
		for range n {
			all = append(all, &pb.Compare{Key: from, RangeEnd: end, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 1}})
		}
		return all
	}
	get := func(q *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
	}
	del := func(q *pb.DeleteRangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: q}}
	}
	nested := func(q *pb.TxnRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: q}}
	}
	repeat := func(n int, op *pb.RequestOp) (all []*pb.RequestOp) {
		for range n {
			all = append(all, op)
		}
		return all
	}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("new")}}}

	for name, c := range map[string]struct {
		q       *pb.TxnRequest
		refused bool
	}{
		"comparisons":            {&pb.TxnRequest{Compare: compare(90)}, false},
		"too many comparisons":   {&pb.TxnRequest{Compare: compare(101)}, true},
		"nested comparisons":     {&pb.TxnRequest{Compare: compare(60), Failure: []*pb.RequestOp{nested(&pb.TxnRequest{Compare: compare(60)})}}, true},
		"ranges":                 {&pb.TxnRequest{Success: repeat(90, get(&pb.RangeRequest{Key: from, RangeEnd: end}))}, false},
		"too many ranges":        {&pb.TxnRequest{Success: repeat(101, get(&pb.RangeRequest{Key: from, RangeEnd: end}))}, true},
		"both branches":          {&pb.TxnRequest{Success: repeat(60, get(&pb.RangeRequest{Key: from, RangeEnd: end})), Failure: repeat(60, get(&pb.RangeRequest{Key: from, RangeEnd: end}))}, true},
		"ranges with a limit":    {&pb.TxnRequest{Success: repeat(900, get(&pb.RangeRequest{Key: from, RangeEnd: end, Limit: 100}))}, false},
		"sorted with a limit":    {&pb.TxnRequest{Success: repeat(900, get(&pb.RangeRequest{Key: from, RangeEnd: end, Limit: 100, SortTarget: pb.RangeRequest_MOD}))}, true},
		"counts":                 {&pb.TxnRequest{Success: repeat(900, get(&pb.RangeRequest{Key: from, RangeEnd: end, CountOnly: true}))}, false},
		"ranges of the past":     {&pb.TxnRequest{Success: repeat(11, get(&pb.RangeRequest{Key: from, RangeEnd: end, Revision: 2}))}, true},
		"ranges of the future":   {&pb.TxnRequest{Compare: compare(1), Failure: repeat(11, get(&pb.RangeRequest{Key: from, RangeEnd: end, Revision: 1 << 40}))}, false},
		"large values":           {&pb.TxnRequest{Success: repeat(255, get(&pb.RangeRequest{Key: []byte("large")}))}, false},
		"too many large values":  {&pb.TxnRequest{Success: repeat(257, get(&pb.RangeRequest{Key: []byte("large")}))}, true},
		"operations":             {&pb.TxnRequest{Success: repeat(state.TxnKeysMax+1, get(&pb.RangeRequest{Key: []byte("none")}))}, true},
		"deletions with answers": {&pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("k000")}}, Success: repeat(101, del(&pb.DeleteRangeRequest{Key: from, RangeEnd: end, PrevKv: true}))}, true},
		"a few single keys":      {&pb.TxnRequest{Success: repeat(100, get(&pb.RangeRequest{Key: []byte("k000")}))}, false},
	} {
		c.q.Success = append(c.q.Success, put)
		for i, b := range beds {
			format := i + 1
			if _, err := b.View().TxnCost(c.q); errors.Is(err, fault.TxnTooCostly) != c.refused {
				t.Errorf("%s at format %d: the view says %v", name, format, err)
			}
			o := b.apply(t, state.Command{Kind: state.Txn, Request: c.q})[0]
			if want := c.refused && format > 1; (o.Refusal == fault.TxnTooCostly) != want || !want && o.Refusal != nil {
				t.Errorf("%s at format %d: %v", name, format, o.Refusal)
			}
		}
	}

	// Deleting everything is always allowed.
	all := &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	if o := beds[1].apply(t, state.Command{Kind: state.Txn, Request: &pb.TxnRequest{Success: repeat(101, del(all))}})[0]; o.Refusal != nil || len(o.Events) != keys+2 {
		t.Errorf("%v, %d events", o.Refusal, len(o.Events))
	}
}
