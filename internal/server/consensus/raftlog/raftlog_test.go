package raftlog

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

func entry(index, term uint64, data string) *pb.Entry {
	return &pb.Entry{Index: proto.Uint64(index), Term: proto.Uint64(term), Type: pb.EntryNormal.Enum(), Data: []byte(data)}
}

// write returns a storage message of raft that has a response.
func write(term, commit uint64, entries ...*pb.Entry) *pb.Message {
	return &pb.Message{
		Term: proto.Uint64(term), Vote: proto.Uint64(1), Commit: proto.Uint64(commit),
		Entries: entries, Responses: []*pb.Message{{}},
	}
}

func options(fs vfs.FS, applied uint64) Options {
	return Options{
		WAL: wal.Options{FS: fs, Dir: "log", SegmentBytes: 16 << 10}, Fresh: true, Applied: applied,
		Configuration: &pb.ConfState{Voters: []uint64{1}},
	}
}

func reopen(t *testing.T, l *Log, o Options) *Log {
	t.Helper()
	if l != nil {
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestOpen_ReplaysTheLog(t *testing.T) {
	fs := vfs.NewMem()
	l := reopen(t, nil, options(fs, 1))
	if err := l.Append([]*pb.Message{write(2, 1, entry(2, 2, "a"), entry(3, 2, "b"), entry(4, 2, "c"))}); err != nil {
		t.Fatal(err)
	}
	// A new leader overwrites what was not committed.
	if err := l.Append([]*pb.Message{write(3, 2, entry(3, 3, "x"))}); err != nil {
		t.Fatal(err)
	}
	for run := uint64(2); run < 4; run++ {
		l = reopen(t, l, options(fs, 2))
		if got := l.Incarnation(); got != run {
			t.Errorf("incarnation %d in run %d", got, run)
		}
		hs, cs, _ := l.InitialState()
		if hs.GetTerm() != 3 || hs.GetVote() != 1 || hs.GetCommit() != 2 || len(cs.Voters) != 1 {
			t.Errorf("hard state %v, membership %v", hs, cs)
		}
		if last, _ := l.LastIndex(); last != 3 {
			t.Errorf("last index %d", last)
		}
		entries, err := l.Entries(2, 4, 1<<20)
		if err != nil || len(entries) != 2 || string(entries[1].Data) != "x" || entries[1].GetTerm() != 3 {
			t.Errorf("entries %v, %v", entries, err)
		}
		if term, _ := l.Term(1); term != 1 {
			t.Errorf("the genesis is of term %d", term)
		}
		if _, err := l.Term(4); !errors.Is(err, raft.ErrUnavailable) {
			t.Errorf("the term of a missing entry: %v", err)
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestAppend_DoesNotWriteACommitIndexAlone(t *testing.T) {
	l := reopen(t, nil, options(vfs.NewMem(), 1))
	defer l.Close()
	if err := l.Append([]*pb.Message{write(2, 1, entry(2, 2, "a"))}); err != nil {
		t.Fatal(err)
	}
	if err := l.Append([]*pb.Message{write(2, 2)}); err != nil {
		t.Fatal(err)
	}
	if len(l.records) != 0 || l.unsynced {
		t.Errorf("%d records for a commit index", len(l.records))
	}
}

func TestOpen_RefusesALogThatLostEntries(t *testing.T) {
	old := options(vfs.NewMem(), 1)
	old.Fresh = false
	if _, err := Open(old); !errors.Is(err, ErrLost) {
		t.Errorf("an empty log of a member that has run: %v", err)
	}
	if _, err := Open(options(vfs.NewMem(), 7)); !errors.Is(err, ErrLost) {
		t.Errorf("an empty log beside a machine that is ahead: %v", err)
	}
	fs := vfs.NewMem()
	l := reopen(t, nil, options(fs, 1))
	if err := l.Append([]*pb.Message{write(2, 1, entry(2, 2, "a"))}); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(options(fs, 3)); !errors.Is(err, ErrTooShort) {
		t.Errorf("a log behind its machine: %v", err)
	}
}

func releaseAll(l *Log, durable uint64) error {
	for {
		if removed, err := l.ReleaseOldest(durable); err != nil || !removed {
			return err
		}
	}
}

func TestReleaseOldest_ReturnsWhileFilesAreKept(t *testing.T) {
	for _, keepOnDisk := range []int64{0, 1} {
		copying := true
		o := options(vfs.NewMem(), 1)
		o.KeepEntries, o.KeepOnDisk, o.WAL.Keep = 50, keepOnDisk, func() bool { return copying }
		l := reopen(t, nil, o)
		defer l.Close()
		const n = 5000
		for i := uint64(2); i <= n; i++ {
			if err := l.Append([]*pb.Message{write(2, i-1, entry(i, 2, "some data in an entry"))}); err != nil {
				t.Fatal(err)
			}
			l.Applied(Mark{Index: i, Term: 2, Configuration: o.Configuration})
		}
		for _, copying = range []bool{true, false} {
			if removed, err := l.ReleaseOldest(n); removed == copying || err != nil {
				t.Errorf("KeepOnDisk %d, copying %v: removed %v, %v", keepOnDisk, copying, removed, err)
			}
		}
	}
}

func TestRelease_RemovesFilesButNoNeededEntry(t *testing.T) {
	fs := vfs.NewMem()
	o := options(fs, 1)
	o.KeepEntries = 50
	l := reopen(t, nil, o)
	const n = 5000
	for i := uint64(2); i <= n; i++ {
		if err := l.Append([]*pb.Message{write(2, i-1, entry(i, 2, "some data in an entry"))}); err != nil {
			t.Fatal(err)
		}
		l.Applied(Mark{Index: i, Term: 2, Configuration: o.Configuration})
		if err := releaseAll(l, i-100); err != nil && i > 101 {
			t.Fatal(err)
		}
	}
	if size := l.wal.Size(); size > 10*16<<10 {
		t.Errorf("the log takes %d bytes", size)
	}
	first, _ := l.FirstIndex()
	if first < n-3*50 || first > n-50 {
		t.Errorf("the first index in memory is %d of %d", first, n)
	}
	o.Fresh, o.Applied = false, n-100
	l = reopen(t, l, o)
	defer l.Close()
	first, _ = l.FirstIndex()
	if entries, err := l.Entries(first, n+1, 1<<30); err != nil || first > n-99 || uint64(len(entries)) != n+1-first {
		t.Errorf("%d entries from %d on, %v", len(entries), first, err)
	}
}

func TestAwait_KeepsEntriesForAFollower(t *testing.T) {
	o := options(vfs.NewMem(), 1)
	o.KeepEntries, o.AwaitedBytes = 50, 100<<10
	l := reopen(t, nil, o)
	defer l.Close()
	last := uint64(1)
	write := func(entries uint64) (first uint64) {
		t.Helper()
		for range entries {
			last++
			if err := l.Append([]*pb.Message{write(2, last-1, entry(last, 2, "some data in an entry"))}); err != nil {
				t.Fatal(err)
			}
			l.Applied(Mark{Index: last, Term: 2, Configuration: o.Configuration})
		}
		first, _ = l.FirstIndex()
		return first
	}

	write(200)
	l.Await(190) // a follower receives a snapshot of this index
	if first := write(1000); first > 191 {
		t.Errorf("the first index is %d, but a follower needs 191", first)
	}
	l.Await(last - 10) // it has nearly caught up
	if first := write(100); first < last-3*50 {
		t.Errorf("the first index is %d of %d, which no follower needs", first, last)
	}
	l.Await(last)
	if first := write(10_000); first < last-100<<10/20 {
		t.Errorf("the first index is %d of %d: too much memory for a follower", first, last)
	}
}

func TestKeepForAbsent_KeepsWhatAMemberLacksUpToALimit(t *testing.T) {
	o := options(vfs.NewMem(), 1)
	o.KeepEntries = 50
	l := reopen(t, nil, o)
	defer l.Close()
	l.KeepForAbsent(100 << 10)
	last := uint64(1)
	write := func(entries int, replicated func() uint64) (first uint64) {
		t.Helper()
		for range entries {
			last++
			if err := l.Append([]*pb.Message{write(2, last-1, entry(last, 2, "some data in an entry"))}); err != nil {
				t.Fatal(err)
			}
			l.Replicated(replicated())
			l.Applied(Mark{Index: last, Term: 2, Configuration: o.Configuration})
		}
		first, _ = l.FirstIndex()
		return first
	}
	all := func() uint64 { return last }
	unknown := func() uint64 { return 0 } // as after a change of leader

	if first := write(500, all); first < last-2*50 {
		t.Errorf("the first index is %d of %d, although all members have them", first, last)
	}
	absent := last
	if first := write(2000, unknown); first > absent+1 {
		t.Errorf("the first index is %d, but a member needs %d", first, absent+1)
	}
	if first := write(500, unknown); first < last-2*50 {
		t.Errorf("the first index is %d of %d, beyond the limit", first, last)
	}
}

// BenchmarkReplay opens a log of a million small entries.
func BenchmarkReplay(b *testing.B) {
	o := Options{WAL: wal.Options{Dir: b.TempDir(), UnsafeNoSync: true}, Fresh: true, Applied: 1}
	l, err := Open(o)
	if err != nil {
		b.Fatal(err)
	}
	const n = 1 << 20
	for i := uint64(2); i <= n; i += 64 {
		var entries []*pb.Entry
		for j := i; j < i+64; j++ {
			entries = append(entries, entry(j, 2, "0123456789012345678901234567890123456789"))
		}
		if err := l.Append([]*pb.Message{write(2, i-1, entries...)}); err != nil {
			b.Fatal(err)
		}
	}
	if err := l.Close(); err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		l, err := Open(o)
		if err != nil {
			b.Fatal(err)
		}
		if err := l.Close(); err != nil {
			b.Fatal(err)
		}
	}
}
