package state_test

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A batch of the table is limited to 4 GiB, and Apply has to stay far below that.
func TestApply_LimitsBatchSize(t *testing.T) {
	testenv.SingleGoroutine(t)
	b := newTestMachine(t, true)
	defer b.Close()
	const entries, size = 12, 8 << 20
	value := bytes.Repeat([]byte("x"), size)
	command := encode(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a"), Value: value}})
	var rest []state.Entry
	for i := range entries {
		rest = append(rest, state.Entry{Index: b.applied + 1 + state.Index(i), Term: 1, Commands: [][]byte{command}})
	}
	calls := 0
	for len(rest) > 0 {
		before := b.View().Index
		outcomes, err := b.Apply(rest)
		if err != nil {
			t.Fatal(err)
		}
		done := int(b.View().Index - before)
		if done == 0 || len(outcomes) != done || done*size > 80<<20 {
			t.Fatalf("a call applied %d of %d entries, with %d outcomes", done, len(rest), len(outcomes))
		}
		rest = rest[done:]
		calls++
	}
	if calls != 2 || b.View().Revision != 1+entries {
		t.Errorf("%d calls, revision %d", calls, b.View().Revision)
	}
}
