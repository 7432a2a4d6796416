package server

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/testenv"
)

// Each way to a key of others is closed: through leases, locks, elections, transactions,
// maintenance and users. Root shows that nothing but the right was missing.
func TestAuth_EveryWayToAKey(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	ctx := t.Context()
	alice, err := login(t, address, "alice", "alicepw")
	if err != nil {
		t.Fatal(err)
	}
	foreign, err := root.Grant(ctx, 1000)
	if err != nil {
		t.Fatal(err)
	}
	put := func(key string, o ...clientv3.OpOption) int64 {
		t.Helper()
		r, err := root.Put(ctx, key, "v", o...)
		if err != nil {
			t.Fatal(err)
		}
		return r.Header.Revision
	}
	put("/b/leased", clientv3.WithLease(foreign.ID))
	before := put("/b/k")

	lock := func(c *clientv3.Client) lockpb.LockClient { return lockpb.NewLockClient(c.ActiveConnection()) }
	election := func(c *clientv3.Client) electionpb.ElectionClient {
		return electionpb.NewElectionClient(c.ActiveConnection())
	}
	txn := func(c *clientv3.Client, q *pb.TxnRequest) error {
		_, err := pb.NewKVClient(c.ActiveConnection()).Txn(ctx, q)
		return err
	}
	get := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key)}}}
	}
	ways := []struct {
		name string
		do   func(c *clientv3.Client) error
	}{
		{"put with a lease of others", func(c *clientv3.Client) error {
			_, err := c.Put(ctx, "/a/k", "v", clientv3.WithLease(foreign.ID))
			return err
		}},
		{"keep-alive", func(c *clientv3.Client) error { _, err := c.KeepAliveOnce(ctx, foreign.ID); return err }},
		{"time to live with keys", func(c *clientv3.Client) error {
			_, err := c.TimeToLive(ctx, foreign.ID, clientv3.WithAttachedKeys())
			return err
		}},
		{"list of leases", func(c *clientv3.Client) error { _, err := c.Leases(ctx); return err }},
		{"comparison in a transaction that reads", func(c *clientv3.Client) error {
			return txn(c, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("/b/k")}}, Success: []*pb.RequestOp{get("/a/k")}})
		}},
		{"range in a transaction", func(c *clientv3.Client) error { return txn(c, &pb.TxnRequest{Success: []*pb.RequestOp{get("/b/k")}}) }},
		{"range in the other branch", func(c *clientv3.Client) error { return txn(c, &pb.TxnRequest{Failure: []*pb.RequestOp{get("/b/k")}}) }},
		{"range in a nested transaction", func(c *clientv3.Client) error {
			return txn(c, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{
				RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{get("/b/k")}},
			}}}})
		}},
		{"range stream", func(c *clientv3.Client) error {
			s, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte("/b/k")})
			if err == nil {
				_, err = s.Recv()
			}
			return err
		}},
		{"lock", func(c *clientv3.Client) error {
			_, err := lock(c).Lock(ctx, &lockpb.LockRequest{Name: []byte("/b/lock")})
			return err
		}},
		{"unlock", func(c *clientv3.Client) error {
			_, err := lock(c).Unlock(ctx, &lockpb.UnlockRequest{Key: []byte("/b/other")})
			return err
		}},
		{"campaign", func(c *clientv3.Client) error {
			_, err := election(c).Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("/b/election")})
			return err
		}},
		{"leader", func(c *clientv3.Client) error {
			put("/b/held/1")
			_, err := election(c).Leader(ctx, &electionpb.LeaderRequest{Name: []byte("/b/held")})
			return err
		}},
		{"observe", func(c *clientv3.Client) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			s, err := election(c).Observe(ctx, &electionpb.LeaderRequest{Name: []byte("/b/held")})
			if err == nil {
				_, err = s.Recv()
			}
			return err
		}},
		{"snapshot", func(c *clientv3.Client) error {
			r, err := c.Snapshot(ctx)
			if err == nil {
				_, err = io.Copy(io.Discard, r)
			}
			return err
		}},
		{"defragmentation", func(c *clientv3.Client) error { _, err := c.Defragment(ctx, address); return err }},
		{"alarm", func(c *clientv3.Client) error {
			_, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE})
			return err
		}},
		{"user", func(c *clientv3.Client) error { _, err := c.UserChangePassword(ctx, "bob", "other"); return err }},
		{"role", func(c *clientv3.Client) error {
			_, err := c.RoleGrantPermission(ctx, "writer", "/b/", "/b0", clientv3.PermissionType(clientv3.PermRead))
			return err
		}},
		{"revocation of the lease", func(c *clientv3.Client) error { _, err := c.Revoke(ctx, foreign.ID); return err }},
	}
	for _, way := range ways {
		wantError(t, way.name+" by alice", way.do(alice), denied)
	}
	if r, err := root.Get(ctx, "/b/", clientv3.WithPrefix()); err != nil || len(r.Kvs) != 3 || r.Header.Revision > before+1 { // with /b/held/1
		t.Errorf("alice has left %v, %v", r, err)
	}
	if r, err := root.Leases(ctx); err != nil || len(r.Leases) != 1 {
		t.Errorf("alice has left leases: %v, %v", r, err)
	}
	for _, way := range ways {
		wantError(t, way.name+" by root", way.do(root), "")
	}
}

// Without a right to change members, a user does not learn which ones exist.
func TestAuth_HidesMembers(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	bob, err := login(t, address, "bob", "bobpw")
	if err != nil {
		t.Fatal(err)
	}
	const unknown = 4711
	for _, test := range []struct {
		client *clientv3.Client
		want   string
	}{{bob, "permission denied"}, {root, "member not found"}} {
		_, err := test.client.MemberRemove(t.Context(), unknown)
		wantError(t, "a removal", err, test.want)
		_, err = test.client.MemberPromote(t.Context(), unknown)
		wantError(t, "a promotion", err, test.want)
	}
}

// An observer of an election receives no other leader once its right has ended.
func TestAuth_RevokedObserver(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	bob, err := login(t, address, "bob", "bobpw")
	if err != nil {
		t.Fatal(err)
	}
	put := func() {
		t.Helper()
		if _, err := root.Put(t.Context(), "/a/e/1", "v"); err != nil {
			t.Fatal(err)
		}
	}
	put()
	s, err := electionpb.NewElectionClient(bob.ActiveConnection()).Observe(t.Context(), &electionpb.LeaderRequest{Name: []byte("/a/e")})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Recv(); err != nil {
		t.Fatal(err)
	}
	if _, err := root.UserRevokeRole(t.Context(), "bob", "reader"); err != nil {
		t.Fatal(err)
	}
	put()
	_, err = s.Recv()
	wantError(t, "after the revocation", err, denied)
}

// The rights of the v2 API are those for the same keys.
func TestV2Auth_Keys(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	if _, err := root.Put(t.Context(), "/a/1", "v"); err != nil {
		t.Fatal(err)
	}
	if _, err := root.Put(t.Context(), "/b/1", "v"); err != nil {
		t.Fatal(err)
	}
	// This is the right for a file /c, not for what is in a directory of that name.
	if _, err := root.RoleGrantPermission(t.Context(), "reader", "/c", "", clientv3.PermissionType(clientv3.PermRead)); err != nil {
		t.Fatal(err)
	}
	if _, err := root.Put(t.Context(), "/c/1", "v"); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		method, path, body string
		bob, alice, root   int
	}{
		{"GET", "/a/1", "", 200, 200, 200},
		{"GET", "/b/1", "", 401, 401, 200},
		{"GET", "/c", "", 401, 401, 200},
		{"GET", "/?recursive=true", "", 401, 401, 200},
		{"GET", "/b?wait=true&recursive=true&waitIndex=2", "", 401, 401, 200},
		{"PUT", "/a/1", "value=w", 401, 200, 200},
		{"PUT", "/b/1", "value=w", 401, 401, 200},
		{"PUT", "/b/1?prevValue=w", "value=x", 401, 401, 200},
		{"POST", "/b", "value=w", 401, 401, 201},
		{"DELETE", "/b/1?prevValue=x", "", 401, 401, 200},
		{"DELETE", "/b?recursive=true", "", 401, 401, 200},
	} {
		for _, by := range []struct {
			user   string
			status int
		}{{"bob", tt.bob}, {"alice", tt.alice}, {"root", tt.root}} {
			r, err := http.NewRequestWithContext(t.Context(), tt.method, "http://"+address+"/v2/keys"+tt.path, strings.NewReader(tt.body))
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			r.SetBasicAuth(by.user, by.user+"pw")
			if status, text := send(t, http.DefaultClient, r); status != by.status {
				t.Errorf("%s %s by %s: %d %s, want %d", tt.method, tt.path, by.user, status, text, by.status)
			}
		}
	}
}
