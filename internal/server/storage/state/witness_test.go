package state

import (
	"bytes"
	"math"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// A witness comes to the same members, configuration and format as the others, whatever else happens and
// which user changes the members. It has no data, also after a snapshot.
func TestWitness(t *testing.T) {
	open := func(witness bool) *Machine {
		m, err := Open(Options{Memory: NewMemory(), Witness: witness})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		return m
	}
	full, witness, late := open(false), open(true), open(true)
	for _, m := range []*Machine{full, witness} {
		if err := m.Bootstrap(Genesis{Cluster: 7, Format: witnessFormat - 1, Members: []Member{{ID: 1, PeerURLs: []string{"http://1"}}}, Configuration: []byte{0}, Index: 1}); err != nil {
			t.Fatal(err)
		}
	}
	eve := Principal{User: "eve", Revision: 1}.Checked()
	apply := func(kind Kind, request proto.Message, encoded []byte, want *fault.Fault) {
		t.Helper()
		command, err := Command{Kind: kind, Request: request, Encoded: encoded, Principal: eve}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		at := full.View().Index + 1
		var configuration []byte
		if _, changes := request.(*commandpb.MemberAddRequest); changes || kind == MemberRemove || kind == MemberPromote {
			configuration = []byte{byte(at)}
		}
		for _, m := range []*Machine{full, witness} {
			out, err := m.Apply([]Entry{{Index: at, Term: 1, Commands: [][]byte{command}, Configuration: configuration}})
			if err != nil {
				t.Fatal(err)
			}
			if out[0].Refusal != want && (m == full || kind.CheckedOnce()) {
				t.Errorf("entry %d: refused with %v, expected %v", at, out[0].Refusal, want)
			}
		}
		a, b := full.View(), witness.View()
		same := slices.EqualFunc(a.Members(), b.Members(), func(x, y Member) bool { return proto.Equal(x.Message(), y.Message()) })
		if !same || a.Format != b.Format || !bytes.Equal(a.Configuration, b.Configuration) {
			t.Fatalf("entry %d: the witness has %+v, the others %+v", at, b.Members(), a.Members())
		}
	}
	add := func(id uint64, url string) *commandpb.MemberAddRequest {
		return &commandpb.MemberAddRequest{ID: id, PeerURLs: []string{url}}
	}
	apply(WitnessAdd, add(2, "http://2"), nil, fault.NotCapable)
	apply(RaiseFormat, nil, FormatRequest{witnessFormat, []MemberID{1}}.Append(nil), nil)
	apply(Put, &pb.PutRequest{Key: []byte("a"), Value: []byte("b")}, nil, nil)
	apply(Auth, &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{
		{Op: commandpb.AuthChange_ADD_USER, User: "root"}, {Op: commandpb.AuthChange_GRANT_ROLE, User: "root", Role: "root"}, {Op: commandpb.AuthChange_ENABLE},
	}}, nil, nil)
	apply(Put, &pb.PutRequest{Key: []byte("a"), Value: []byte("b")}, nil, fault.PermissionRefused)
	apply(WitnessAdd, add(2, "http://1"), nil, fault.PeerURLExists)
	apply(WitnessAdd, add(2, "http://2"), nil, nil)
	apply(WitnessAdd, add(3, "http://3"), nil, fault.WitnessExists)
	apply(MemberPromote, &pb.MemberPromoteRequest{ID: 2}, nil, nil)
	apply(MemberRemove, &pb.MemberRemoveRequest{ID: 1}, nil, fault.LastWithData)
	for _, eve = range []Principal{{}, {User: "eve", Revision: 1}, {User: "eve", Revision: math.MaxUint64}} { // these were not checked
		apply(MemberAdd, add(3, "http://3"), nil, fault.PermissionRefused)
	}
	eve = Cluster
	apply(MemberAdd, add(3, "http://3"), nil, nil)
	apply(MemberRemove, &pb.MemberRemoveRequest{ID: 1}, nil, nil)
	if m, ok := witness.View().Witness(); !ok || m.ID != 2 || m.Learner {
		t.Errorf("the witness is %+v", m)
	}

	for _, reduced := range []bool{true, false} {
		s, err := full.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		s.ForWitness = reduced
		if err := s.Write(&b); err != nil {
			t.Fatal(err)
		}
		s.Close()
		if bytes.Contains(b.Bytes(), []byte("root")) == reduced {
			t.Errorf("the snapshot for a witness: %v, %q", reduced, b.Bytes())
		}
		m := late
		if !reduced {
			m = open(true)
		}
		if err := m.Restore(&b); err != nil {
			t.Fatal(err)
		}
		v := m.View()
		if w, ok := v.Witness(); !ok || w.ID != 2 || v.Format != witnessFormat || !bytes.Equal(v.Configuration, full.View().Configuration) || v.Users().Enabled() || len(v.RemovedMembers()) != 1 {
			t.Errorf("after a snapshot, the witness has %+v", v.Members())
		}
	}
}
