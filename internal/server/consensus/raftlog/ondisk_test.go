package raftlog

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Entries that have left memory are read back from disk, as they were applied: later leaders may have replaced
// some before that. Beyond the limit, the oldest files are removed.
func TestKeepOnDisk(t *testing.T) {
	const limit = 200 << 10
	o := Options{
		WAL: wal.Options{FS: vfs.NewMem(), Dir: "/wal", SegmentBytes: 16 << 10}, Fresh: true,
		Applied: 1, Configuration: &pb.ConfState{Voters: []uint64{1}},
		KeepEntries: 10, KeepBytes: 5000, KeepOnDisk: limit,
	}
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	text := func(index, term uint64) string { return fmt.Sprintf("%d of term %d %0100d", index, term, index) }
	terms := map[uint64]uint64{1: 1}
	add := func(term, from, to, commit uint64) {
		t.Helper()
		m := &pb.Message{Type: pb.MsgStorageAppend.Enum(), Term: &term, Vote: proto.Uint64(1), Commit: &commit, Responses: []*pb.Message{{}}}
		for index := from; index <= to; index++ {
			m.Entries = append(m.Entries, &pb.Entry{Index: proto.Uint64(index), Term: &term, Type: pb.EntryNormal.Enum(), Data: []byte(text(index, term))})
			terms[index] = term
		}
		if err := l.Append([]*pb.Message{m}); err != nil {
			t.Fatal(err)
		}
	}
	check := func() {
		t.Helper()
		first, _ := l.FirstIndex()
		last, _ := l.LastIndex()
		for index := first - 1; index <= last; index++ {
			if term, err := l.Term(index); err != nil || term != terms[index] {
				t.Fatalf("entry %d of %d to %d has term %d, %v; expected %d", index, first, last, term, err, terms[index])
			}
		}
		for lo := first; lo <= last; {
			entries, err := l.Entries(lo, last+1, 2000)
			if err != nil || len(entries) == 0 {
				t.Fatalf("entries from %d: %v", lo, err)
			}
			for _, e := range entries {
				if e.GetIndex() != lo || e.GetTerm() != terms[lo] || string(e.Data) != text(lo, terms[lo]) {
					t.Fatalf("entry %d of term %d: %s; expected %s", e.GetIndex(), e.GetTerm(), e.Data, text(lo, terms[lo]))
				}
				lo++
			}
		}
		if _, err := l.Entries(first-1, last+1, 2000); first > 2 && !errors.Is(err, raft.ErrCompacted) {
			t.Fatalf("entries before the first: %v", err)
		}
	}

	next, applied, released := uint64(2), uint64(1), false
	for term := uint64(1); term < 200; term++ {
		add(term, next, next+term%37, applied)
		next += 1 + term%37
		if term%3 > 0 {
			applied = next - 1 - term%5%(next-applied) // the entries after it may be replaced
			l.Applied(Mark{Index: applied, Term: terms[applied], Configuration: o.Configuration})
			next = applied + 1 + (next-applied-1)/2
		}
		if err := releaseAll(l, applied); err != nil {
			t.Fatal(err)
		}
		if l.wal.Size() > limit+4*o.WAL.SegmentBytes {
			t.Fatalf("the log has %d bytes", l.wal.Size())
		}
		if term%20 == 0 {
			check()
		}
		first, _ := l.FirstIndex()
		released = released || first > 2
		if term%50 == 0 {
			add(term, next, next, applied) // a commit index is written with the next entry
			next++
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			o.Fresh, o.Applied = false, applied
			if l, err = Open(o); err != nil {
				t.Fatal(err)
			}
			check()
		}
	}
	if !released {
		t.Error("nothing was released")
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// A run that is read back ends where a later leader has replaced entries, also if that is where the next run begins.
func TestKeepOnDisk_RunEndsBeforeReplacedEntries(t *testing.T) {
	const run = 64 << 10
	o := Options{
		WAL: wal.Options{FS: vfs.NewMem(), Dir: "/wal", SegmentBytes: 1 << 20}, Fresh: true,
		Applied: 1, Configuration: &pb.ConfState{Voters: []uint64{1}}, KeepEntries: 10, KeepBytes: run, KeepOnDisk: 1 << 30,
	}
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	add := func(term, from, to uint64) {
		t.Helper()
		m := &pb.Message{Type: pb.MsgStorageAppend.Enum(), Term: &term, Vote: proto.Uint64(1), Commit: proto.Uint64(1), Responses: []*pb.Message{{}}}
		for index := from; index <= to; index++ {
			m.Entries = append(m.Entries, &pb.Entry{Index: proto.Uint64(index), Term: &term, Type: pb.EntryNormal.Enum(), Data: make([]byte, 2*run/positionInterval)})
		}
		if err := l.Append([]*pb.Message{m}); err != nil {
			t.Fatal(err)
		}
	}
	const replaced = 1 + 2*positionInterval // its position is noted
	add(1, 2, replaced+100)
	add(2, replaced, replaced+200)
	l.Applied(Mark{Index: replaced + 200, Term: 2, Configuration: o.Configuration})
	for lo := uint64(2); lo <= replaced+150; lo++ {
		entries, err := l.Entries(lo, replaced+201, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		for i, e := range entries {
			want := uint64(1)
			if lo+uint64(i) >= replaced {
				want = 2
			}
			if e.GetIndex() != lo+uint64(i) || e.GetTerm() != want {
				t.Fatalf("entry %d of term %d; expected %d of term %d", e.GetIndex(), e.GetTerm(), lo+uint64(i), want)
			}
		}
	}
}
