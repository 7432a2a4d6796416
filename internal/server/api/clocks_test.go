package api

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

// ahead is a backend whose clock is ahead of another member's.
type ahead struct {
	*sequencer
	by time.Duration
}

func (a ahead) Traffic() memberinfo.Traffic {
	return memberinfo.Traffic{Peers: []memberinfo.PeerTraffic{{ID: self + 1, ClockAhead: -a.by}}}
}

func TestAuth_TokenOfMemberWithOtherClock(t *testing.T) {
	const difference = 400 * time.Second // more than a token is valid
	m := newMember(t, Options{Requests: fastLogins})
	auth, ctx := pb.NewAuthClient(m.conn), t.Context()
	for _, change := range []func() error{
		func() error { _, err := auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"}); return err },
		func() error {
			_, err := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "p"})
			return err
		},
		func() error {
			_, err := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
			return err
		},
		func() error { _, err := auth.AuthEnable(ctx, &pb.AuthEnableRequest{}); return err },
	} {
		if err := change(); err != nil {
			t.Fatal(err)
		}
	}
	users := m.View().Users()
	issuer := New(Options{}, m.sequencer).logins.Tokens
	text, err := issuer.Issue(login.Claims{User: "root", Revision: uint64(users.Revision())}, time.Now().Add(-difference))
	if err != nil {
		t.Fatal(err)
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "token", text)
	get := func(b Backend) error {
		_, err := pb.NewKVClient(serve(t, New(Options{}, b))).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		return err
	}
	if err := get(ahead{m.sequencer, difference}); err != nil {
		t.Errorf("the member whose clock is ahead: %v", err)
	}
	wantFault(t, get(ahead{m.sequencer, 0}), fault.InvalidAuthToken)
}
