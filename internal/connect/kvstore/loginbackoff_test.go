package kvstore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// loginCounter is a connection whose logins fail with err, and whose other calls succeed.
type loginCounter struct {
	grpc.ClientConnInterface
	err    error
	logins int
}

func (c *loginCounter) Invoke(_ context.Context, _ string, in, _ any, _ ...grpc.CallOption) error {
	if _, ok := in.(*pb.AuthenticateRequest); !ok {
		return nil
	}
	c.logins++
	return c.err
}

func TestWithPassword_BacksOffOnlyAfterARejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := &loginCounter{}
		kv := pb.NewKVClient(WithPassword(member, "ann", "old"))
		const calls = 120 // in each minute
		for _, minute := range []struct {
			login, last error // the results of logins, and of the last call
			logins      int
		}{
			{rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCNoLeader, calls},
			{rpctypes.ErrGRPCAuthFailed, rpctypes.ErrGRPCAuthFailed, 6},
			{context.DeadlineExceeded, rpctypes.ErrGRPCAuthFailed, 2},
			{nil, nil, 1},
		} {
			member.err, member.logins = minute.login, 0
			var err error
			for range calls {
				_, err = kv.Range(t.Context(), &pb.RangeRequest{})
				time.Sleep(time.Minute / calls)
			}
			if err != minute.last || member.logins != minute.logins {
				t.Errorf("%v: %d logins and finally %v, want %d and %v", minute.login, member.logins, err, minute.logins, minute.last)
			}
		}
	})
}
