package state_test

import (
	"context"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// HashPairs stays the same after compactions, and both hashes do after sweeps, defragmentation
// and a snapshot.
func TestHashes_StayTheSame(t *testing.T) {
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	b, other := newTestMachine(t, true), newTestMachine(t, true)
	defer b.Close()
	defer other.Close()
	apply := func(kind state.Kind, q *pb.PutRequest, d *pb.DeleteRangeRequest, c *pb.CompactionRequest) {
		for _, m := range []*testMachine{b, other} {
			switch kind {
			case state.Put:
				m.apply(t, state.Command{Kind: kind, Request: q})
			case state.DeleteRange:
				m.apply(t, state.Command{Kind: kind, Request: d})
			case state.Compact:
				m.apply(t, state.Command{Kind: kind, Request: c})
			}
		}
	}
	type at struct{ revision, compacted int64 }
	kv, pairs := map[at]uint32{}, map[int64]uint32{} // the first hashes that were returned
	check := func(m *testMachine, when string) {
		t.Helper()
		v := m.View()
		for rev := int64(max(1, v.Compacted)); rev <= int64(v.Revision); rev++ {
			h, err := v.HashKV(rev)
			if err != nil || h.HashRevision != rev || h.CompactRevision != int64(v.Compacted) {
				t.Fatalf("seed %d: revision %d: %v %v", seed, rev, h, err)
			}
			of := at{rev, h.CompactRevision}
			if want, ok := kv[of]; ok && h.Hash != want {
				t.Fatalf("seed %d: %s, revision %d has the hash %08x, and had %08x", seed, when, rev, h.Hash, want)
			}
			kv[of] = h.Hash
			hash, err := v.HashPairs(state.Revision(rev))
			if want, ok := pairs[rev]; err != nil || ok && hash != want {
				t.Fatalf("seed %d: %s, the pairs of revision %d have the hash %08x, and had %08x: %v", seed, when, rev, hash, want, err)
			}
			pairs[rev] = hash
		}
	}
	for range 20 {
		for range r.IntN(20) {
			key := []byte{'a' + byte(r.IntN(5))}
			if r.IntN(3) == 0 {
				apply(state.DeleteRange, nil, &pb.DeleteRangeRequest{Key: key, RangeEnd: []byte("z")[:r.IntN(2)]}, nil)
			} else {
				apply(state.Put, &pb.PutRequest{Key: key, Value: key}, nil, nil)
			}
		}
		check(b, "first")
		if v := b.View(); r.IntN(2) == 0 {
			if at := v.Compacted + 1 + state.Revision(r.IntN(10)); at > 0 && at <= v.Revision {
				apply(state.Compact, nil, nil, &pb.CompactionRequest{Revision: int64(at)})
			}
		}
		check(b, "compacted")
		for more := true; more; {
			var err error
			if more, err = b.Sweep(3); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Defragment(context.Background()); err != nil {
			t.Fatal(err)
		}
		restored := newTestMachine(t, true)
		if b.View().Index > 1 {
			restore(t, restored.Machine, snapshot(t, b.Machine))
			check(restored, "restored")
		}
		restored.Close()
		check(b, "swept")
		check(other, "never swept")
	}
	if len(pairs) < 20 {
		t.Errorf("only %d revisions", len(pairs))
	}
}
