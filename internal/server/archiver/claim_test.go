package archiver_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// run runs an archiver until the test ends.
func run(t *testing.T, o archiver.Options, m archiver.Member) archiver.Backups {
	o.Interval, o.Check, o.Log = time.Hour, 20*time.Millisecond, slog.New(slog.DiscardHandler)
	a := archiver.New(o)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { a.Run(ctx, m) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return archiver.Backups{Archiver: a, Member: m}
}

// withoutID returns the leader of a cluster that has no history ID. Its changes have the given value.
func withoutID(t *testing.T, revision state.Revision, value string) leader {
	t.Helper()
	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	must(t, err)
	t.Cleanup(func() { m.Close() })
	members := []state.Member{{ID: 1, PeerURLs: []string{"http://a"}}}
	must(t, m.Bootstrap(state.Genesis{Cluster: 1, Index: 1, Term: 1, Format: state.Format, Members: members}))
	l := leader{m}
	for m.View().Revision < revision {
		l.put(t, value)
	}
	return l
}

// upgraded returns the leader of a cluster that has got its history ID on an upgrade.
func upgraded(t *testing.T, revision state.Revision) leader {
	l := withoutID(t, revision, "v")
	l.upgrade(t, lineage.ID{1})
	return l
}

func (l leader) upgrade(t *testing.T, id lineage.ID) {
	l.apply(t, state.SetHistory, state.HistoryRequest{ID: id, Origin: lineage.Upgraded}.Append(nil))
}

func (l leader) put(t *testing.T, value string) {
	encoded, err := proto.Marshal(&pb.PutRequest{Key: []byte("k"), Value: []byte(value)})
	must(t, err)
	l.apply(t, state.Put, encoded)
}

func (l leader) apply(t *testing.T, kind state.Kind, encoded []byte) {
	t.Helper()
	c := state.Command{Kind: kind, Encoded: encoded, Principal: state.Cluster}
	command, err := c.Append(nil)
	must(t, err)
	_, err = l.Apply([]state.Entry{{Index: l.View().Index + 1, Term: 1, Commands: [][]byte{command}}})
	must(t, err)
}

func TestArchiver_ContinuesItsFilesAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := open(t, dir)
	member := withoutID(t, 3, "v")
	run(t, archiver.Options{Archive: a, Changes: 10 * time.Millisecond}, member)
	awaitRestorable := func(history lineage.ID) archive.Content {
		t.Helper()
		var own archive.Content
		wait.For(t, "the changes to be saved", func() bool {
			all, err := a.List(t.Context())
			must(t, err)
			own, err = all.Select("")
			must(t, err)
			return own.Latest().Revision == int64(member.View().Revision) && own.Latest().History == history
		})
		return own
	}
	awaitBackup(t, a, 3)
	member.put(t, "before")
	awaitRestorable(lineage.ID{})

	// Another cluster has as many revisions, but other changes.
	foreign := withoutID(t, 9, "other")
	foreign.upgrade(t, lineage.ID{2})
	rejected := run(t, archiver.Options{Archive: open(t, dir), Changes: 10 * time.Millisecond}, foreign)
	wait.For(t, "the other cluster to be rejected", func() bool {
		return strings.Contains(rejected.Last().Error, "belongs to another cluster")
	})
	if _, err := rejected.Save(t.Context()); !errors.Is(err, archive.ErrForeign) {
		t.Errorf("a backup on request: %v", err)
	}

	member.upgrade(t, lineage.ID{1})
	member.put(t, "after")
	wait.For(t, "a tagged backup", func() bool { return len(awaitRestorable(lineage.ID{1}).Backups) == 2 })

	// An empty server of an earlier version makes a backup.
	_, err := a.Save(t.Context(), archive.Backup{Time: time.Now(), Revision: 1}, func(io.Writer) error { return nil })
	must(t, err)
	member.put(t, "last")
	wait.For(t, "two histories", func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		found := all.Branches()
		return len(found) == 2 && found[1].State.Revision == int64(member.View().Revision)
	})
}
