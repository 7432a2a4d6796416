package state

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// The state itself keeps a read replica from voting, whichever member proposes its promotion. A witness agrees.
func TestReplica_IsNeverPromoted(t *testing.T) {
	for _, witness := range []bool{false, true} {
		open := func() *Machine {
			m, err := Open(Options{Memory: NewMemory(), Witness: witness})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { m.Close() })
			return m
		}
		m, first := open(), []Member{{ID: 1, PeerURLs: []string{"http://1"}}}
		genesis := Genesis{Cluster: 7, Format: replicaFormat - 1, Members: first, Configuration: []byte{0}, Index: 1}
		if err := m.Bootstrap(genesis); err != nil {
			t.Fatal(err)
		}
		apply := func(c Command, want *fault.Fault) {
			t.Helper()
			c.Principal = Cluster
			command, err := c.Append(nil)
			if err != nil {
				t.Fatal(err)
			}
			at := m.View().Index + 1
			entry := Entry{Index: at, Term: 1, Commands: [][]byte{command}, Configuration: []byte{byte(at)}}
			out, err := m.Apply([]Entry{entry})
			if err != nil || out[0].Refusal != want {
				t.Fatalf("entry %d: %+v, %v, want %v", at, out, err, want)
			}
			if changed := m.View().Configuration[0] == byte(at); changed != (want == nil) {
				t.Errorf("entry %d: raft's configuration changed: %v", at, changed)
			}
		}
		add := func(kind Kind, id uint64, url string) Command {
			return Command{Kind: kind, Request: &commandpb.MemberAddRequest{
				ID: id, PeerURLs: []string{url}, IsLearner: true, LearnersMax: proto.Uint64(1),
			}}
		}
		promote := Command{Kind: MemberPromote, Request: &pb.MemberPromoteRequest{ID: 2}}

		apply(add(ReplicaAdd, 2, "http://2"), fault.NotCapable)
		apply(Command{Kind: RaiseFormat, Encoded: FormatRequest{replicaFormat, []MemberID{1}}.Append(nil)}, nil)
		apply(add(ReplicaAdd, 2, "http://2"), nil)
		apply(add(MemberAdd, 3, "http://3"), nil)
		apply(add(MemberAdd, 4, "http://4"), fault.TooManyLearners)
		apply(add(ReplicaAdd, 4, "http://4"), nil)
		apply(Command{Kind: Publish, Request: &pb.Member{ID: 2, Name: "r"}}, nil)
		apply(promote, fault.ReplicaPromotion)

		s, err := m.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		err = s.Write(&b)
		s.Close()
		if m = open(); err == nil {
			err = m.Restore(&b)
		}
		if err != nil {
			t.Fatal(err)
		}
		apply(promote, fault.ReplicaPromotion)
	}
}
