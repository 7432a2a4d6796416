package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"
)

// closedLog returns the options of a closed log with one batch for each message.
func closedLog(t *testing.T, messages ...*pb.Message) Options {
	t.Helper()
	o := options(vfs.NewMem(), 1)
	l := reopen(t, nil, o)
	for _, m := range messages {
		if err := l.Append([]*pb.Message{m}); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return o
}

func TestRebase_KeepsWhatTheMemberHasPromised(t *testing.T) {
	for name, c := range map[string]struct {
		index, term uint64
		want        string
	}{
		"in the log":                 {2, 2, "last 4, term 4, vote 1, commit 2"},
		"after the log":              {9, 4, "last 9, term 4, vote 1, commit 9"},
		"of a later term":            {9, 5, "last 9, term 5, vote 0, commit 9"},
		"instead of a pending entry": {3, 3, "last 3, term 4, vote 1, commit 3"},
		"of another history":         {2, 3, "refused"},
	} {
		o := closedLog(t, write(4, 2, entry(2, 2, "a"), entry(3, 2, "b"), entry(4, 2, "c")))
		got := "refused"
		if Rebase(o, Mark{c.index, c.term, o.Configuration}) == nil {
			o.Applied = c.index
			l := reopen(t, nil, o)
			got = fmt.Sprintf("last %d, term %d, vote %d, commit %d",
				l.last.index, l.hard.term, l.hard.vote, l.hard.commit)
			if l.Incarnation() != 3 {
				t.Errorf("%s: incarnation %d after a run and a repair", name, l.Incarnation())
			}
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestOpen_ChangesNothingIfItIsRefused(t *testing.T) {
	o := closedLog(t, write(2, 1, entry(2, 2, "a")))
	before := o.WAL.FS.(*vfs.MemFS).String()
	short, refused := o, o
	short.Committed = 3
	refused.Verified = func(Summary) error { return io.EOF }
	if _, err := Open(short); !errors.Is(err, ErrTooShort) {
		t.Errorf("a log that lacks an applied entry: %v", err)
	}
	if _, err := Open(refused); !errors.Is(err, io.EOF) {
		t.Errorf("a log that the caller refuses: %v", err)
	}
	if s, err := Inspect(o); err != nil || s.Base != 1 || s.Incarnation != 1 {
		t.Errorf("Inspect returns %+v, %v", s, err)
	}
	if after := o.WAL.FS.(*vfs.MemFS).String(); after != before {
		t.Errorf("before:\n%safter:\n%s", before, after)
	}
}

func TestSalvage_ReturnsOnlyEntriesThatFollowEachOther(t *testing.T) {
	const lost = "lost entry"
	for name, c := range map[string]struct {
		applied  uint64
		messages []*pb.Message
		want     string
	}{
		"the machine has the lost entry": {3, []*pb.Message{
			write(2, 1, entry(2, 2, "a")), write(2, 2, entry(3, 2, lost)), write(2, 3, entry(4, 2, "c")),
		}, "c of 4"},
		"later entries depend on it": {1, []*pb.Message{
			write(2, 1, entry(2, 2, "a")), write(2, 2, entry(3, 2, lost)), write(2, 3, entry(4, 2, "c")),
		}, "a of 4"},
		"it was replaced": {1, []*pb.Message{
			write(2, 2, entry(2, 2, "a")), write(2, 2, entry(3, 2, lost)), write(3, 2, entry(3, 3, "x")),
		}, "ax of 3"},
		"it has replaced another": {1, []*pb.Message{
			write(2, 1, entry(2, 2, "a")), write(3, 1, entry(2, 3, lost)), write(3, 2, entry(3, 3, "x")),
		}, "a of 3"},
	} {
		o := closedLog(t, c.messages...)
		data, err := o.WAL.FS.(*vfs.MemFS).UnsafeGetFileDataBuffer("log/0000000000000001.wal")
		if err != nil {
			t.Fatal(err)
		}
		data[bytes.Index(data, []byte(lost))] ^= 1
		o.Applied = c.applied
		s, err := Salvage(o)
		var got strings.Builder
		for _, e := range s.Entries {
			got.Write(e.Data)
		}
		if fmt.Fprintf(&got, " of %d", s.Last); err != nil || got.String() != c.want {
			t.Errorf("%s: %s, %v, want %s", name, &got, err, c.want)
		}
	}
}
