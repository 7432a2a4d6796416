package upstream

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// Put is served by the member whose ID is in the key. The others are cut off, although they pass health checks.
func (f *fake) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	f.asked.Add(1)
	switch {
	case uint64(r.Key[0]) == f.id:
		return &pb.PutResponse{}, nil
	case len(r.Value) == 0 && metadata.ValueFromIncomingContext(ctx, extension.HandBackHeader)[0] == "true":
		return nil, status.Error(codes.Unavailable, fault.HandedBack.Text)
	}
	return nil, status.Error(codes.Unavailable, fault.Timeout.Text)
}

func TestWrite_IsRepeatedOnlyIfHandedBack(t *testing.T) {
	members := []*fake{{cluster: 1, id: 1}, {cluster: 1, id: 2}, {cluster: 1, id: 3}}
	u := run(t, Options{Endpoints: []string{members[0].serve(t), members[1].serve(t), members[2].serve(t)}, SyncInterval: -1})
	wait.For(t, "three healthy members", func() bool { return u.healthyMembers() == 3 })
	put := func(servedBy byte, value string) (asked int64, err error) {
		_, err = pb.NewKVClient(u).Put(t.Context(), &pb.PutRequest{Key: []byte{servedBy}, Value: []byte(value)})
		for _, m := range members {
			n := m.asked.Swap(0)
			if asked += n; n > 1 {
				t.Errorf("member %d was asked %d times", m.id, n)
			}
		}
		return asked, err
	}
	for i := range byte(9) {
		if _, err := put(1+i/3, ""); err != nil {
			t.Errorf("one member serves: %v", err)
		}
	}
	if asked, err := put(0, ""); asked != 3 || status.Convert(err).Message() != fault.Timeout.Text {
		t.Errorf("no member serves: %d were asked, %v", asked, err)
	}
	if asked, err := put(0, "proposed"); asked != 1 || status.Convert(err).Message() != fault.Timeout.Text {
		t.Errorf("the write may have been executed: %d were asked, %v", asked, err)
	}
}
