package state_test

import (
	"fmt"
	"reflect"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func stamp(time int64, events ...*state.ClusterEvent) state.Command {
	return state.Command{Kind: state.Timestamp, Principal: state.Cluster, Request: &commandpb.TimestampRequest{Time: time, Events: events}}
}

func TestTimeline_TimesAndAuthors(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, true)
	put := func(user string) {
		c := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}}
		c.Principal.User = user
		m.apply(t, c)
	}
	put("ann")                           // 2
	put("ann")                           // 3
	m.apply(t, stamp(1000), stamp(900))  // a clock that is behind
	put("ben")                           // 4
	m.apply(t, stamp(2000))              //
	put("")                              // 5
	put("ann")                           // 6
	m.apply(t, stamp(3000), stamp(4000)) // no changes between them
	put("ann")                           // 7, not stamped yet
	snap := newTestMachineWithFormat(t, state.Format, false)
	restore(t, snap.Machine, snapshot(t, m.Machine))

	for name, m := range map[string]*testMachine{"original": m, "restored": snap} {
		v := m.View()
		type made struct {
			time int64
			user string
		}
		got := map[state.Revision]made{}
		for r := state.Revision(2); r <= v.Revision; r++ {
			time, _, err := v.TimeOf(r)
			if err != nil {
				t.Fatal(err)
			}
			author, _, err := v.AuthorOf(r)
			if err != nil {
				t.Fatal(err)
			}
			got[r] = made{time, author.User}
		}
		want := map[state.Revision]made{2: {1000, "ann"}, 3: {1000, "ann"}, 4: {2000, "ben"}, 5: {3000, ""}, 6: {3000, "ann"}, 7: {0, "ann"}}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\ngot  %v\nwant %v", name, got, want)
		}
		for time, want := range map[int64]state.Revision{999: 0, 1000: 3, 1999: 3, 2000: 4, 2999: 4, 3000: 6, 5000: 6} {
			if at, err := v.RevisionAt(time); err != nil || at != want {
				t.Errorf("%s: the revision at %d is %d, want %d: %v", name, time, at, want, err)
			}
		}
	}

	compact := func(at int64) {
		m.apply(t, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: at}})
	}
	compact(4)
	compact(6)
	v := m.View()
	if at, err := v.RevisionAt(1500); err != nil || at != 0 {
		t.Errorf("after compaction the revision at 1500 is %d: %v", at, err)
	}
	if a, _, err := v.AuthorOf(6); err != nil || a.User != "ann" {
		t.Errorf("after compaction the author of revision 6 is %v: %v", a, err)
	}
}

func TestTimeline_KeepsTheLastEvents(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, true)
	const n = 130
	for i := range n {
		m.apply(t, stamp(int64(i+1), &state.ClusterEvent{Time: int64(i), Kind: "test", Title: fmt.Sprint(i)}))
	}
	restored := newTestMachineWithFormat(t, state.Format, false)
	restore(t, restored.Machine, snapshot(t, m.Machine))
	for _, m := range []*testMachine{m, restored} {
		events := m.View().ClusterEvents()
		if len(events) != 100 || events[0].Title != "30" || events[99].Title != "129" {
			t.Errorf("%d events from %v to %v", len(events), events[0], events[len(events)-1])
		}
	}
}

func TestTimeline_ExpiredKeys(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	m.apply(t,
		state.Command{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 7, TTL: 5}},
		state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a"), Lease: 7}},
		state.Command{Kind: state.LeaseExpire, Principal: state.Cluster, Request: &commandpb.LeaseExpireRequest{Leases: []*commandpb.ExpiredLease{{ID: 7, Since: 2}}}},
	)
	if a, _, err := m.View().AuthorOf(3); err != nil || !a.Expired {
		t.Errorf("the author of an expiry is %v: %v", a, err)
	}
	if a, _, err := m.View().AuthorOf(2); err != nil || a.Expired {
		t.Errorf("the author of a put is %v: %v", a, err)
	}
}
