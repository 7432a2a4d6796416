package raftlog

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/raft/v3/raftpb"
)

// cutFixture is a log whose machine applies every entry at once.
type cutFixture struct {
	*Log
	t          *testing.T
	last, term uint64
}

func (f *cutFixture) append(n int, data string) {
	f.t.Helper()
	for range n {
		f.last++
		if err := f.Append([]*pb.Message{write(f.term, f.last-1, entry(f.last, f.term, data))}); err != nil {
			f.t.Fatal(err)
		}
		f.Applied(Mark{Index: f.last - 1, Term: f.term, Configuration: &pb.ConfState{}})
		if err := releaseAll(f.Log, f.last-1); err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *cutFixture) cut() Cut {
	f.t.Helper()
	c, err := f.Cut()
	if err != nil || c.Last != f.last {
		f.t.Fatalf("cut after entry %d of %d: %v", c.Last, f.last, err)
	}
	return c
}

func (f *cutFixture) erase(c Cut) {
	f.t.Helper()
	if err := f.Erase(c, c.Last); err != nil {
		f.t.Fatal(err)
	}
}

func filesWith(t *testing.T, fs vfs.FS, text string) (found []string) {
	t.Helper()
	names, err := fs.List("log")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		file, err := fs.Open("log/" + name)
		if err != nil {
			t.Fatal(err)
		}
		content, _ := io.ReadAll(file)
		if file.Close(); bytes.Contains(content, []byte(text)) {
			found = append(found, name)
		}
	}
	return found
}

// Files are recycled before the cut, and would be between the cut and the erasure.
func TestErase_LeavesNoEarlierEntry(t *testing.T) {
	for _, between := range []int{0, 1, 100, 200, 400} {
		fs := vfs.NewMem()
		o := options(fs, 1)
		o.KeepEntries = 20
		f := cutFixture{reopen(t, nil, o), t, 1, 2}
		f.append(1000, "secret"+strings.Repeat(".", 100))
		if found := filesWith(t, fs, "secret"); !strings.Contains(fmt.Sprint(found), ".spare") {
			t.Fatalf("no spare segment among %v", found)
		}
		c := f.cut()
		f.append(between, "later")
		f.erase(c)
		if found := filesWith(t, fs, "secret"); len(found) > 0 {
			t.Errorf("with %d entries after the cut, earlier ones remain in %v", between, found)
		}
		f.Close()
	}
}

// The last entries are never applied, so only their file may stay.
func TestReleaseUpTo_KeepsOnlyLaterEntries(t *testing.T) {
	fs := vfs.NewMem()
	o := options(fs, 1)
	o.KeepEntries = 1 << 20
	f := cutFixture{reopen(t, nil, o), t, 1, 2}
	f.append(1000, "early"+strings.Repeat(".", 100))
	f.append(500, strings.Repeat(".", 100))
	f.cut()
	durable := f.last - 3
	if err := f.ReleaseUpTo(durable); err != nil {
		t.Fatal(err)
	}
	if found := filesWith(t, fs, "early"); len(found) > 0 {
		t.Errorf("applied entries remain in %v", found)
	}
	o.Fresh, o.Applied = false, durable
	f.Log = reopen(t, f.Log, o)
	defer f.Close()
	if entries, err := f.Entries(durable+1, f.last+1, 1<<20); err != nil || len(entries) != 3 {
		t.Errorf("got %d of the last 3 entries: %v", len(entries), err)
	}
}

// A power loss at any step keeps the term, the vote and every entry that the machine lacks.
func TestErase_SurvivesPowerLoss(t *testing.T) {
	for _, replaced := range []bool{false, true} { // whether a new leader replaces the last entry before the cut
		type crash struct {
			fs                  *vfs.MemFS
			durable, last, term uint64
		}
		var crashes []crash
		var f cutFixture
		disk, random, durable := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 2)), uint64(0)
		o := options(errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
			for _, percent := range []int{0, 50, 100} {
				if durable > 0 {
					clone := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: random})
					crashes = append(crashes, crash{clone, durable, f.last, f.term})
				}
			}
			return nil
		})), 1)
		o.WAL.Dir = "/log"
		f = cutFixture{reopen(t, nil, o), t, 1, 2}
		f.append(300, strings.Repeat(".", 100))
		durable = 1
		c := f.cut()
		if durable = 0; replaced {
			f.last, f.term = f.last-1, 3
		}
		f.append(3, "later")
		durable = c.Last
		f.erase(c)
		durable = 0
		f.Close()

		for i, at := range crashes {
			o := options(at.fs, at.durable)
			o.WAL.Dir, o.Fresh = "/log", false
			l, err := Open(o)
			if err != nil {
				t.Fatalf("crash %d: %v", i, err)
			}
			entries, err := l.Entries(at.durable+1, at.last+1, 1<<30)
			if err != nil || uint64(len(entries)) != at.last-at.durable {
				t.Errorf("crash %d: %d entries after %d, up to %d: %v", i, len(entries), at.durable, at.last, err)
			}
			if hard, _, _ := l.InitialState(); hard.GetTerm() != at.term || hard.GetVote() != 1 {
				t.Errorf("crash %d: hard state %v", i, hard)
			}
			if term, err := l.Term(c.Last); err != nil || term != at.term {
				t.Errorf("crash %d: entry %d has term %d, want %d: %v", i, c.Last, term, at.term, err)
			}
			l.Close()
		}
		if len(crashes) < 30 {
			t.Errorf("only %d crashes", len(crashes))
		}
	}
}

// A witness must be able to continue the log of a member that has failed right after a scrub.
func TestErase_KeepsLaterEntriesReadable(t *testing.T) {
	o := options(vfs.NewMem(), 1)
	o.KeepEntries, o.KeepOnDisk = 5, 1<<30
	f := cutFixture{reopen(t, nil, o), t, 1, 2}
	f.append(100, "secret")
	c := f.cut()
	f.erase(c)
	f.append(200, "later")
	for _, when := range []string{"before", "after"} {
		first, _ := f.FirstIndex()
		term, termErr := f.Term(c.Last)
		entries, err := f.Entries(c.Last+1, c.Last+2, 1<<20)
		if first != c.Last+1 || term != 2 || termErr != nil || err != nil || string(entries[0].Data) != "later" {
			t.Errorf("%s a restart: first index %d, want %d: %v, %v", when, first, c.Last+1, termErr, err)
		}
		o.Fresh, o.Applied = false, f.last-1
		f.Log = reopen(t, f.Log, o)
	}
	f.Close()
}
