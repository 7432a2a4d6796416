package state_test

import (
	"flag"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

var applyKeys = flag.Int("keys", 100_000, "number of keys in the store of BenchmarkApply")

// BenchmarkApply measures Machine.Apply with the options of a member, for puts and for the transactions of Kubernetes.
// The CPU time includes garbage collection and flushes. As in a cluster of three, every third entry needs outcomes.
// The store grows with each operation, so compare runs with the same count:
//
//	go test ./internal/server/storage/state -run - -bench Apply -benchtime 500000x -keys 10000000
func BenchmarkApply(b *testing.B) {
	m, err := state.Open(state.Options{Dir: b.TempDir(), MemtableBytes: 16 << 20, HistoryCacheBytes: 24 << 20})
	if err != nil {
		b.Fatal(err)
	}
	defer m.Close()
	load := &applyLoad{machine: m, revision: int64(m.View().Revision), random: rand.NewChaCha8([32]byte{})}
	for left := *applyKeys; left > 0; left -= 10_000 {
		load.apply(b, load.entries(min(left, 10_000), load.newKey, putCommand))
	}
	for _, c := range []struct {
		name    string
		key     func() int
		command func(put *pb.PutRequest, modified int64) state.Command
	}{
		{"put/update", load.existingKey, putCommand},
		{"txn/update", load.existingKey, kubernetesCommand},
		{"put/create", load.newKey, putCommand},
		{"txn/create", load.newKey, kubernetesCommand},
	} {
		b.Run(c.name, func(b *testing.B) {
			entries := load.entries(b.N, c.key, c.command)
			b.ReportAllocs()
			b.ResetTimer()
			defer cpu(b)()
			load.apply(b, entries)
		})
	}
}

func putCommand(put *pb.PutRequest, _ int64) state.Command {
	return state.Command{Kind: state.Put, Request: put}
}

// kubernetesCommand returns the transaction with which Kubernetes creates or updates an object.
func kubernetesCommand(put *pb.PutRequest, modified int64) state.Command {
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: put.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: modified}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
	}
	if modified != 0 {
		txn.Failure = []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: put.Key}}}}
	}
	return state.Command{Kind: state.Txn, Request: txn}
}

// applyLoad generates entries whose commands all succeed. Keys are numbered as for benchKey.
type applyLoad struct {
	machine  *state.Machine
	random   *rand.ChaCha8
	index    state.Index
	revision int64
	modified []int64 // revision of the last write to each key
}

func (l *applyLoad) newKey() int {
	l.modified = append(l.modified, 0)
	return len(l.modified) - 1
}

func (l *applyLoad) existingKey() int { return int(l.random.Uint64() % uint64(len(l.modified))) }

// entries returns entries with n commands in all, which write random values of 256 bytes.
func (l *applyLoad) entries(n int, key func() int, command func(*pb.PutRequest, int64) state.Command) (entries []state.Entry) {
	put := &pb.PutRequest{Value: make([]byte, 256)}
	for ; n > 0; n -= benchBatch {
		l.index++
		e := state.Entry{Index: l.index, Term: 1, NeedsOutcomes: l.index%3 == 0}
		data := make([]byte, 0, benchBatch*400)
		for range min(n, benchBatch) {
			k, from := key(), len(data)
			put.Key = benchKey(put.Key[:0], k)
			_, _ = l.random.Read(put.Value)
			data, _ = command(put, l.modified[k]).Append(data)
			e.Commands = append(e.Commands, data[from:])
			l.revision++
			l.modified[k] = l.revision
		}
		entries = append(entries, e)
	}
	return entries
}

func (l *applyLoad) apply(b *testing.B, entries []state.Entry) {
	for i := range entries {
		if _, err := l.machine.Apply(entries[i : i+1]); err != nil {
			b.Fatal(err)
		}
	}
	if got := int64(l.machine.View().Revision); got != l.revision {
		b.Fatalf("the revision is %d instead of %d: some commands wrote nothing", got, l.revision)
	}
}
