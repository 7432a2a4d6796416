package state_test

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func follow(q *commandpb.FollowRequest) state.Command {
	return state.Command{Kind: state.FollowSource, Principal: state.Cluster, Request: q}
}

// takeOverWithNewMachine replaces the state machine by one that has followed it and was promoted.
func takeOverWithNewMachine(t *testing.T, r generator, b *testMachine) {
	t.Helper()
	other := newTestMachineWithFormat(t, state.Format, false)
	do := func(c state.Command) {
		t.Helper()
		for _, o := range other.apply(t, c) {
			if o.Refusal != nil {
				t.Fatalf("%v: %v", c.Request, o.Refusal)
			}
		}
	}
	s, err := b.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	q := &commandpb.FollowRequest{After: 1, Source: "http://a", Cluster: 7, Copying: true}
	var remaining pb.LeaseCheckpointRequest
	err = s.Leases(func(l state.Lease) bool {
		q.Leases = append(q.Leases, &commandpb.FollowedLease{ID: int64(l.ID), TTL: l.Granted})
		remaining.Checkpoints = append(remaining.Checkpoints, &pb.LeaseCheckpoint{ID: int64(l.ID), Remaining_TTL: l.Remaining})
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	last := int64(1)
	err = s.Records(func(c *state.Record) bool {
		if int64(c.Revision) != last && r.IntN(5) == 0 {
			do(follow(q))
			q = &commandpb.FollowRequest{After: last}
		}
		last = int64(c.Revision)
		q.Changes = append(q.Changes, &commandpb.FollowedChange{
			Revision: last, Sub: c.Sub, Key: []byte(string(c.Key)), Value: []byte(string(c.Value)),
			Create: int64(c.Create), Version: c.Version, Lease: c.Lease, Note: []byte(string(c.Note)),
		})
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	q.Revision, q.Compacted, q.Complete = int64(s.Revision), max(0, int64(s.Compacted)), true
	do(follow(q))
	do(follow(&commandpb.FollowRequest{After: int64(s.Revision), Promoted: true}))
	do(state.Command{Kind: state.LeaseCheckpoint, Request: &remaining})
	if s.Compacted == 0 {
		do(state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{}})
	}
	b.Close()
	*b = *other
}

// A cluster that follows another one accepts its changes only, and each of them once.
func TestFollow_RefusesEverythingElse(t *testing.T) {
	b := newTestMachineWithFormat(t, state.Format, false)
	defer b.Close()
	want := func(c state.Command, refusal string) {
		t.Helper()
		before := b.View()
		o := b.apply(t, c)[0]
		if refusal == "" && o.Refusal != nil || refusal != "" && (o.Refusal == nil || !strings.Contains(o.Refusal.Text, refusal)) {
			t.Fatalf("%v: refused with %v, want %q", c.Request, o.Refusal, refusal)
		}
		if now := b.View(); refusal != "" && (now.Revision != before.Revision || now.Follow() != before.Follow()) {
			t.Errorf("%v was refused and has changed the state", c.Request)
		}
	}
	change := func(revision int64) []*commandpb.FollowedChange {
		return []*commandpb.FollowedChange{{Revision: revision, Key: []byte("a"), Create: revision, Version: 1}}
	}
	put := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}}
	read := func() error { return b.View().Access(state.Principal{}).Read([]byte("a"), nil) }

	want(follow(&commandpb.FollowRequest{Changes: change(2)}), fault.NotFollowing.Text)
	want(follow(&commandpb.FollowRequest{Source: "http://a", Copying: true, Changes: change(5)}), "")
	if err := read(); err == nil || !strings.Contains(err.Error(), "still copying http://a") {
		t.Errorf("a read during the copy: %v", err)
	}
	want(follow(&commandpb.FollowRequest{Promoted: true}), "still copying")
	want(follow(&commandpb.FollowRequest{After: 5, Complete: true}), "")
	if err := read(); err != nil {
		t.Error(err)
	}

	want(put, "follows http://a")
	want(state.Command{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 1, TTL: 5}}, "follows http://a")
	want(state.Command{Kind: state.Compact, Principal: state.Cluster, Request: &pb.CompactionRequest{Revision: 5}}, "follows http://a")
	want(follow(&commandpb.FollowRequest{After: 4, Changes: change(6)}), fault.FollowConflict.Text)
	want(follow(&commandpb.FollowRequest{Changes: change(5)}), fault.Malformed.Text)
	want(follow(&commandpb.FollowRequest{Changes: append(change(7), change(6)...)}), fault.Malformed.Text)
	want(follow(&commandpb.FollowRequest{Changes: change(6), Compacted: 7}), fault.Malformed.Text)
	want(follow(&commandpb.FollowRequest{After: 5, Changes: change(8)}), "")

	want(follow(&commandpb.FollowRequest{After: 8, Promoted: true}), "")
	want(put, "")
	want(follow(&commandpb.FollowRequest{Changes: change(20)}), fault.NotFollowing.Text)
	if at := b.View().Revision; at != 9 {
		t.Errorf("revision %d, want 9", at)
	}

	// By force, also an incomplete copy becomes independent.
	half := newTestMachineWithFormat(t, state.Format, false)
	defer half.Close()
	half.apply(t, follow(&commandpb.FollowRequest{Source: "http://a", Copying: true, Changes: change(5)}))
	o := half.apply(t, follow(&commandpb.FollowRequest{After: 5, Compacted: 5, Complete: true, Promoted: true}), put)
	if o[0].Refusal != nil || o[1].Refusal != nil || half.View().Compacted != 5 {
		t.Errorf("promoted by force: %v, %v, compacted %d", o[0].Refusal, o[1].Refusal, half.View().Compacted)
	}

	other := newTestMachineWithFormat(t, state.Format, false)
	defer other.Close()
	other.apply(t, put)
	if o := other.apply(t, follow(&commandpb.FollowRequest{Source: "http://a", Copying: true})); o[0].Refusal != fault.NotEmpty {
		t.Errorf("a cluster with data begins to follow: %v", o[0].Refusal)
	}
}

// The alarm with which another cluster takes over stops the writes that are behind it in the log.
// Before format 4, it did not.
func TestAlarm_StopsWritesBehindIt(t *testing.T) {
	for format, want := range map[uint32]*fault.Fault{3: nil, 4: fault.Corrupt} {
		b := newTestMachineWithFormat(t, format, false)
		o := b.apply(t,
			state.Command{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 1, TTL: 5}},
			state.Command{Kind: state.Alarm, Request: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT}},
			state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}},
			state.Command{Kind: state.LeaseExpire, Principal: state.Cluster, Request: &commandpb.LeaseExpireRequest{Leases: []*commandpb.ExpiredLease{{ID: 1}}}},
		)
		if o[2].Refusal != want || o[3].Refusal != want {
			t.Errorf("format %d: refused with %v and %v, want %v", format, o[2].Refusal, o[3].Refusal, want)
		}
		b.Close()
	}
}
