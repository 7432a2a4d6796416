package raftlog

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"
)

// One of two equal logs drops entries. It must retain the same entries as the other one, in its files and as digests.
func TestDropReplicated_ChangesOnlyMemory(t *testing.T) {
	var logs [2]*Log
	for i := range logs {
		o := options(vfs.NewMem(), 1)
		o.KeepEntries, o.KeepBytes = 100, 20<<10
		logs[i] = reopen(t, nil, o)
		defer logs[i].Close()
	}
	plain, dropping := logs[0], logs[1]
	rng := rand.New(rand.NewPCG(1, 2))
	for i := uint64(10); i < 3000; i++ {
		last, data := i-8, fmt.Sprintf("%0*d", rng.IntN(100+int(i)/5), i)
		for _, l := range logs {
			if err := l.Append([]*pb.Message{write(2, last-1, entry(last, 2, data))}); err != nil {
				t.Fatal(err)
			}
			l.Applied(Mark{Index: last - 1, Term: 2, Configuration: &pb.ConfState{}})
			if err := releaseAll(l, last-1); err != nil {
				t.Fatal(err)
			}
		}
		replicated, upto := last-rng.Uint64N(last), last-rng.Uint64N(min(last, 5))
		before, _ := dropping.FirstIndex()
		dropping.Replicated(replicated)
		dropping.DropReplicated(upto)

		first, _ := dropping.FirstIndex()
		if want := max(before, min(replicated, upto, last-1)+1); first != want {
			t.Fatalf("the first index is %d, want %d", first, want)
		}
		if dropping.beforeRetained() != plain.mu.prev.index || dropping.wal.Size() != plain.wal.Size() {
			t.Fatalf("entries after %d in %d bytes are retained, want after %d in %d bytes",
				dropping.beforeRetained(), dropping.wal.Size(), plain.mu.prev.index, plain.wal.Size())
		}
		for _, e := range plain.mu.entries {
			other := entry(e.GetIndex(), 2, string(e.Data[1:])+"x")
			if dropping.DiffersFromDropped(e) || dropping.DiffersFromDropped(other) != (e.GetIndex() < first) {
				t.Fatalf("wrong comparison of entry %d; the first index is %d", e.GetIndex(), first)
			}
		}
	}
}
