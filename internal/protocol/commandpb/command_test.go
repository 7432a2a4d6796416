package commandpb_test

import (
	"bytes"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
)

// TestEncoding_MatchesFirstVersions compares random requests with the messages
// of etcd that the first versions wrote into their logs.
func TestEncoding_MatchesFirstVersions(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	number := func() uint64 { return r.Uint64() >> r.IntN(65) }

	for range 10_000 {
		expire, oldExpire := new(commandpb.LeaseExpireRequest), new(pb.LeaseLeasesResponse)
		for range r.IntN(4) {
			id := int64(number())
			expire.Leases = append(expire.Leases, &commandpb.ExpiredLease{ID: id})
			oldExpire.Leases = append(oldExpire.Leases, &pb.LeaseStatus{ID: id})
		}
		compare(t, expire, oldExpire)

		add := &commandpb.MemberAddRequest{ID: number(), IsLearner: r.IntN(2) == 0}
		for range r.IntN(4) {
			add.PeerURLs = append(add.PeerURLs, "http://member:2380"[:r.IntN(19)])
		}
		oldAdd := &pb.Member{ID: add.ID, PeerURLs: add.PeerURLs, IsLearner: add.IsLearner}
		if r.IntN(2) == 0 {
			add.LearnersMax = proto.Uint64(number())
			b := protowire.AppendTag(nil, 1000, protowire.VarintType)
			oldAdd.ProtoReflect().SetUnknown(protowire.AppendVarint(b, *add.LearnersMax))
		}
		compare(t, add, oldAdd)
	}
}

func compare(t *testing.T, m, old proto.Message) {
	t.Helper()
	encode := proto.MarshalOptions{Deterministic: true}.Marshal
	b, err := encode(m)
	if err != nil {
		t.Fatal(err)
	}
	want, err := encode(old)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(b, want) {
		t.Fatalf("%v: encoded as %x, by the first versions as %x", m, b, want)
	}
	decoded := m.ProtoReflect().New().Interface()
	if err := proto.Unmarshal(want, decoded); err != nil || !proto.Equal(decoded, m) {
		t.Fatalf("%x: decoded as %v, %v, not %v", want, decoded, err, m)
	}
}
