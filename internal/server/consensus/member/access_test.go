package member

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// A member that is behind applies a revocation together with the writes that followed it.
// Their events are not for the user that has lost the right.
func TestApply_EndsWatchesBeforeLaterEvents(t *testing.T) {
	m, err := Open(testOptions(vfs.NewCrashableMem(), true, keepAll))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { check(t, m.Close()) }() // the replica must not run, since the test applies entries in its place
	apply := func(commands ...state.Command) {
		t.Helper()
		e := replica.Entry{Index: uint64(m.View().Index) + 1, Term: 1}
		for _, c := range commands {
			c.Principal = state.Cluster
			encoded, err := c.Append(nil)
			if err != nil {
				t.Fatal(err)
			}
			e.Commands = append(e.Commands, encoded)
		}
		outcomes, err := m.applied.Apply([]replica.Entry{e})
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range outcomes {
			if o.Refusal != nil {
				t.Fatal(o.Refusal)
			}
		}
	}
	auth := func(changes ...*commandpb.AuthChange) state.Command {
		return state.Command{Kind: state.Auth, Request: &commandpb.AuthRequest{Changes: changes}}
	}
	put := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}}

	apply(auth(
		&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: "root"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: "root", Role: "root"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: "bob"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: "reader"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT, Role: "reader", Key: []byte("a")},
		&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: "bob", Role: "reader"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE},
	))
	stream := m.hub.Open()
	defer stream.Close()
	bob := state.Principal{User: "bob", Revision: 100}
	stream.Permit(func(s state.Span) error {
		err := m.View().Access(bob).Read(s.Key, s.End)
		if err != nil && m.hub.Head() == m.View().Revision {
			t.Error("the later events were published before the watch ended")
		}
		return err
	})
	if err := stream.Watch(t.Context(), watch.Request{Span: state.Span{Key: []byte("a")}}); err != nil {
		t.Fatal(err)
	}
	next := func() watch.Message {
		t.Helper()
		got, err := stream.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	if got := next(); !got.Created || got.Canceled {
		t.Fatalf("%+v", got)
	}
	apply(put)
	if got := next(); len(got.Events) != 1 {
		t.Fatalf("%+v", got)
	}
	apply(auth(&commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE_ROLE, User: "bob", Role: "reader"}), put)
	if got := next(); !got.Canceled || len(got.Events) != 0 {
		t.Errorf("after the revocation: %+v", got)
	}
}
