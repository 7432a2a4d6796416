package member

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// During the copy of another cluster, watchers receive nothing. Afterwards they continue, unless
// changes between are missing: then they learn that their revision is compacted.
func TestApply_WatchersWaitForTheEndOfACopy(t *testing.T) {
	o := testOptions(vfs.NewCrashableMem(), true, keepAll)
	o.Genesis.Format = state.Format
	m, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { check(t, m.Close()) }() // the replica must not run, since the test applies entries in its place
	apply := func(q *commandpb.FollowRequest) {
		t.Helper()
		command, err := state.Command{Kind: state.FollowSource, Principal: state.Cluster, Request: q}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		outcomes, err := m.applied.Apply([]replica.Entry{{Index: uint64(m.View().Index) + 1, Term: 1, Commands: [][]byte{command}}})
		if err != nil || outcomes[0].Refusal != nil {
			t.Fatal(err, outcomes)
		}
	}
	changes := func(revisions ...int64) (all []*commandpb.FollowedChange) {
		for _, r := range revisions {
			all = append(all, &commandpb.FollowedChange{Revision: r, Key: []byte("a"), Create: 2, Version: r})
		}
		return all
	}
	stream := m.hub.Open()
	defer stream.Close()
	next := func() watch.Message {
		t.Helper()
		got, err := stream.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	nothing := func() {
		t.Helper()
		if got, ok, err := stream.Try(t.Context()); ok || err != nil {
			t.Errorf("during the copy: %+v %v", got, err)
		}
	}
	if err := stream.Watch(t.Context(), watch.Request{Span: state.Span{Key: []byte("a")}}); err != nil {
		t.Fatal(err)
	}
	next() // created

	apply(&commandpb.FollowRequest{Source: "http://a", Copying: true, Changes: changes(2, 3)})
	nothing()
	apply(&commandpb.FollowRequest{Changes: changes(5), Complete: true})
	if got := next(); len(got.Events) != 3 {
		t.Errorf("after the copy: %+v", got)
	}
	apply(&commandpb.FollowRequest{Changes: changes(6)})
	if got := next(); len(got.Events) != 1 || got.Events[0].Revision != 6 {
		t.Errorf("after a change: %+v", got)
	}

	apply(&commandpb.FollowRequest{Copying: true, Changes: changes(9)})
	nothing()
	apply(&commandpb.FollowRequest{Changes: changes(10), Compacted: 9, Complete: true})
	if got := next(); !got.Canceled || got.Compacted != 9 {
		t.Errorf("after a copy with a compaction: %+v", got)
	}
}
