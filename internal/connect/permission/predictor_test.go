package permission

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// narrowAuth shows only a grant on /c/. Unless it confirms that, it may omit a wider one, as etcd's proxy may.
type narrowAuth struct {
	pb.AuthClient
	confirms bool
}

func (narrowAuth) AuthStatus(context.Context, *pb.AuthStatusRequest, ...grpc.CallOption) (*pb.AuthStatusResponse, error) {
	return &pb.AuthStatusResponse{Enabled: true}, nil
}

func (narrowAuth) UserGet(context.Context, *pb.AuthUserGetRequest, ...grpc.CallOption) (*pb.AuthUserGetResponse, error) {
	return &pb.AuthUserGetResponse{Roles: []string{"app"}}, nil
}

func (a narrowAuth) RoleGet(_ context.Context, _ *pb.AuthRoleGetRequest, options ...grpc.CallOption) (*pb.AuthRoleGetResponse, error) {
	for _, o := range options {
		if o, ok := o.(grpc.TrailerCallOption); ok && a.confirms {
			*o.TrailerAddr = metadata.Pairs(extension.WholeTrailer, "true")
		}
	}
	return &pb.AuthRoleGetResponse{Perm: []*authpb.Permission{{Key: []byte("/c/"), RangeEnd: []byte("/c0")}}}, nil
}

func TestPredictor_PredictsNoDenialFromPermissionsThatMayLackSome(t *testing.T) {
	for _, confirms := range []bool{false, true} {
		p := NewPredictor(narrowAuth{confirms: confirms}, func(context.Context) string { return "app" }, time.Minute, "/c/")
		if p.MayRead(t.Context(), "/kvorum/releases//c/") == confirms {
			t.Errorf("wrong prediction if the server confirms: %t", confirms)
		}
	}
}
