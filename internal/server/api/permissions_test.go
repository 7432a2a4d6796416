package api

import (
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The range of a single key can be granted in two ways.
func TestRole_ShowsPermissionAsGranted(t *testing.T) {
	m := newMember(t, Options{})
	auth, ctx := pb.NewAuthClient(m.conn), t.Context()
	if _, err := auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "r"}); err != nil {
		t.Fatal(err)
	}
	for _, end := range []string{"k\x00", "", "k\x00"} {
		p := &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("k"), RangeEnd: []byte(end)}
		if _, err := auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: p}); err != nil {
			t.Fatal(err)
		}
		r, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "r"})
		if err != nil || len(r.Perm) != 1 || string(r.Perm[0].RangeEnd) != end {
			t.Errorf("granted until %q: %v, %v", end, r, err)
		}
	}
	if _, err := auth.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("k"), RangeEnd: []byte("k\x00")}); err != nil {
		t.Error(err)
	}
}
