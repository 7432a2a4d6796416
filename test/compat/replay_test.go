//go:build process

package compat

import (
	stdcmp "cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/testenv"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

var (
	replayRequests = flag.Int("replay-requests", 0, "number of requests in TestReplay_MatchesEachEtcd; default 3,000, or 20,000 with -exhaustive")
	randomSwaps    = flag.Int("swaps", 0, "number of swaps from each etcd in TestSwap_RandomRequests; default 6, or 100 with -exhaustive")
)

// logAdoptionFailed is in the log of a member that leaves the takeover to the owner of the newest log.
const logAdoptionFailed = "could not continue the rehearsal"

func TestReplay_MatchesEtcd(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	testReplay(t, builds.Etcd(t, "server"), 1500)
}

func TestReplay_MatchesEachEtcd(t *testing.T) {
	testenv.Campaign(t)
	requests := stdcmp.Or(*replayRequests, testenv.CampaignSize(3000, 20_000))
	forEachRelease(t, func(t *testing.T, etcd string) { testReplay(t, etcd, requests) })
}

// testReplay gives etcd's directory an old database, so that an import must replay all later requests from the log.
func testReplay(t *testing.T, etcd string, requests int) {
	c := newSwapCluster(t, etcd, 1, "--snapshot-count=100000000")
	m := c.members[0]
	c.run(etcd, m)
	r := newRandomRequests(c, testenv.Seed(t), m)
	r.prepare()
	r.send(100)
	r.settle()
	m.Stop()
	database := filepath.Join(m.dir, "member", "snap", "db")
	old, err := os.ReadFile(database)
	want(t, err)

	c.run(etcd, m)
	r = newRandomRequests(c, testenv.Seed(t)+1, m)
	r.send(requests)
	r.settle()
	before := c.storeOf(m)
	m.Kill()
	want(t, os.WriteFile(database, old, 0o600))
	imported := filepath.Join(t.TempDir(), "imported")
	if out, err := c.command("import", m.dir, "--data-dir", imported); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m.dir = imported
	c.run(c.kvorum, m)
	if diff := cmp.Diff(before, c.storeOf(m)); diff != "" {
		t.Errorf("-etcd +imported:\n%s", diff)
	}
	t.Logf("etcd has accepted %d requests, and rejected %d", r.accepted, r.rejected)
}

// Clients send random requests before the first swap, and between the first and the second.
func TestSwap_RandomRequests(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		for run := range uint64(stdcmp.Or(*randomSwaps, testenv.CampaignSize(6, 100))) {
			t.Run(fmt.Sprint(run), func(t *testing.T) {
				t.Parallel()
				c := newSwapCluster(t, etcd, 3)
				c.run(etcd, c.members...)
				first, second := c.members[0], c.members[1]
				r := newRandomRequests(c, testenv.Seed(t)+run, second)
				r.withoutReads = c.status(second).Version < "3.7"
				r.prepare()
				r.send(30)
				r.settle()
				c.run(c.kvorum, first)
				r.send(120)
				r.settle()
				c.mustTakeOverExactly(first, second, run%2 == 0)
				_, rest, failed := strings.Cut(first.Log.String(), logAdoptionFailed)
				reason, _, _ := strings.Cut(rest, "\n")
				t.Logf("adopted: %t%s", !failed, reason)
			})
		}
	})
}

// mustTakeOverExactly swaps the second member, and compares what both then serve with what etcd has served.
func (c *swapCluster) mustTakeOverExactly(first, second *swapMember, kill bool) {
	c.t.Helper()
	before := c.storeOf(second)
	if kill {
		second.Kill()
	}
	c.run(c.kvorum, second)
	for _, m := range []*swapMember{first, second} {
		if diff := cmp.Diff(before, c.storeOf(m)); diff != "" {
			c.t.Errorf("-etcd +%s:\n%s", m.name, diff)
		}
	}
}

// etcd's shortest TTL depends on its election timeout, and kvorum's replay assumes the default. So the first member
// computes another lease than etcd has, and must leave the takeover to the second.
func TestSwap_ComparesWithTheDatabase(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3, "--election-timeout=1500")}
	d.startWithData()
	first, second := d.members[0], d.members[1]
	d.run(d.kvorum, first)
	d.write(second)
	root := d.connect("root", second)
	lease, err := root.Grant(t.Context(), 1)
	want(t, err)
	_, err = root.KeepAlive(t.Context(), lease.ID)
	want(t, err)
	d.write(second)
	d.run(d.kvorum, second)
	if log := first.Log.String(); !strings.Contains(log, "differs from the member's database") || !strings.Contains(log, ": leases") {
		t.Errorf("%s has not noticed the lease of %d s", first.name, lease.TTL)
	}
	if !strings.Contains(second.Log.String(), logConverting) {
		t.Errorf("%s has not converted its data", second.name)
	}
	d.verify(d.members[:2])
}

// store is what root can see of a store.
type store struct {
	Revision, Compacted int64
	Hash                uint32
	Keys, Leases        []string
	Users, Roles        []string
}

func (c *swapCluster) storeOf(m *swapMember) (s store) {
	t, ctx, root := c.t, deadline(c.t), c.connect("root", m)
	defer root.Close()
	keys, err := root.Get(ctx, "\x00", clientv3.WithFromKey())
	want(t, err)
	for _, kv := range keys.Kvs {
		s.Keys = append(s.Keys, kv.String())
	}
	hash, err := root.HashKV(ctx, m.clients, 0)
	want(t, err)
	s.Revision, s.Compacted, s.Hash = keys.Header.Revision, hash.CompactRevision, hash.Hash

	leases, err := root.Leases(ctx)
	want(t, err)
	for _, l := range leases.Leases {
		ttl, err := root.TimeToLive(ctx, l.ID)
		want(t, err)
		s.Leases = append(s.Leases, fmt.Sprintf("%x of %d s", l.ID, ttl.GrantedTTL))
	}
	slices.Sort(s.Leases)

	users, err := root.UserList(ctx)
	want(t, err)
	for _, name := range users.Users {
		u, err := root.UserGet(ctx, name)
		want(t, err)
		s.Users = append(s.Users, fmt.Sprint(name, u.Roles))
	}
	roles, err := root.RoleList(ctx)
	want(t, err)
	for _, name := range slices.DeleteFunc(roles.Roles, func(name string) bool { return name == "root" }) {
		role, err := root.RoleGet(ctx, name)
		want(t, err)
		s.Roles = append(s.Roles, name)
		for _, p := range role.Perm { // etcd may list a range twice, and 3.4 also lists invalid ones.
			for _, right := range []string{"READ", "WRITE"} {
				if strings.Contains(p.PermType.String(), right) && string(p.Key) != invalidRange[0] {
					s.Roles = append(s.Roles, fmt.Sprintf("%s: %s %q %q", name, right, p.Key, p.RangeEnd))
				}
			}
		}
	}
	slices.Sort(s.Roles)
	s.Roles = slices.Compact(s.Roles)
	return s
}

var invalidRange = [2]string{"zz", "z"}

// randomRequests sends valid and invalid requests to one member, one at a time and as several users. It bypasses the
// checks of etcd's client.
type randomRequests struct {
	*rand.Rand
	t     *testing.T
	root  *grpc.ClientConn
	users []*grpc.ClientConn

	revision           int64 // of the last response
	accepted, rejected int

	// etcd panics if a transaction deletes a range without an end, and then puts a key in it with IgnoreValue or
	// IgnoreLease. So a request has either such ranges or such puts.
	openEnded bool

	// withoutReads omits ranges from transactions. Before 3.7, only the member that has received a transaction checks
	// its ranges, so one that fails makes the members of etcd diverge.
	withoutReads bool

	// decidable omits the requests that some patch releases of etcd refuse and others execute. No alarm is raised, and only
	// root sends transactions that are empty or nested, or whose puts need further permissions.
	decidable bool
	plainTxn  bool // that limit applies to the current request
}

func newRandomRequests(c *swapCluster, seed uint64, m *swapMember) *randomRequests {
	r := &randomRequests{Rand: rand.New(rand.NewPCG(seed, 0)), t: c.t, root: c.connect("root", m).ActiveConnection()}
	r.decidable = hasUncertainRules(c.status(m).Version)
	for _, name := range randomUsers {
		r.users = append(r.users, c.connect(name, m).ActiveConnection())
	}
	return r
}

var (
	randomUsers = []string{"u0", "u1", "u2"}
	randomRoles = []string{"r0", "r1", "r2", "r0", "r1", "system:backup", ""}
)

func pick[T any](r *randomRequests, all ...T) T { return all[r.IntN(len(all))] }

// prepare enables authentication, with users who may use some keys.
func (r *randomRequests) prepare() {
	ctx, auth := r.t.Context(), pb.NewAuthClient(r.root)
	must := func(_ any, err error) { want(r.t, err) }
	must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "secret"}))
	must(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	for i, name := range randomUsers {
		role := randomRoles[i]
		some := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: fmt.Append(nil, "k", i), RangeEnd: []byte("k8")}
		must(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: role}))
		must(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: some}))
		must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: "secret"}))
		must(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: role}))
	}
	must(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
}

// settle clears all alarms and writes a key. It repeats that until etcd has a leader.
func (r *randomRequests) settle() {
	wait.For(r.t, "a write", func() bool {
		ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
		defer cancel()
		if r.disarm(ctx) != nil {
			return false
		}
		_, err := pb.NewKVClient(r.root).Put(ctx, &pb.PutRequest{Key: []byte("settled")})
		return err == nil
	})
}

func (r *randomRequests) disarm(ctx context.Context) error {
	maintenance := pb.NewMaintenanceClient(r.root)
	list, err := maintenance.Alarm(ctx, &pb.AlarmRequest{})
	for _, a := range list.GetAlarms() {
		q := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}
		if _, err := maintenance.Alarm(ctx, q); err != nil {
			return err
		}
	}
	return err
}

func (r *randomRequests) send(requests int) {
	for range requests {
		ctx, cancel := context.WithTimeout(r.t.Context(), 3*time.Second) // etcd drops a request during an election.
		response, err := r.request(ctx)
		cancel()
		if status.Code(err) == codes.Unimplemented {
			r.t.Fatal(err)
		} else if err != nil {
			r.rejected++
			continue
		}
		r.accepted++
		if h, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
			r.revision = max(r.revision, h.GetHeader().GetRevision())
		}
	}
}

func (r *randomRequests) request(ctx context.Context) (any, error) {
	anyone, admin := pick(r, r.root, pick(r, r.users...), pick(r, r.users...)), r.root
	if r.IntN(10) == 0 {
		admin = anyone
	}
	r.openEnded, r.plainTxn = r.IntN(3) == 0, r.decidable && anyone != r.root
	kv, leases := pb.NewKVClient(anyone), pb.NewLeaseClient(anyone)
	switch dice := r.IntN(100); {
	case dice < 20:
		return kv.Put(ctx, r.put())
	case dice < 28:
		return kv.DeleteRange(ctx, r.delete())
	case dice < 64:
		return kv.Txn(ctx, r.txn(2))
	case dice < 69:
		ttl := pick[int64](r, 3600, 7200, 7200, 1<<40)
		return leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: r.lease(), TTL: ttl})
	case dice < 72:
		return leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: r.lease()})
	case dice < 73:
		return pb.NewKVClient(admin).Compact(ctx, &pb.CompactionRequest{Revision: r.someRevision(), Physical: true})
	case dice < 76 && !r.decidable:
		return pb.NewMaintenanceClient(admin).Alarm(ctx, &pb.AlarmRequest{
			Action:   pick(r, pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE),
			Alarm:    pick(r, pb.AlarmType_NOSPACE, pb.AlarmType_NOSPACE, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT),
			MemberID: pick[uint64](r, 1, 2),
		})
	case dice < 83:
		return nil, r.disarm(ctx)
	}
	return r.changeUsers(ctx, pb.NewAuthClient(admin))
}

func (r *randomRequests) changeUsers(ctx context.Context, auth pb.AuthClient) (any, error) {
	user, role := pick(r, randomUsers...), pick(r, randomRoles...)
	// Few ranges are used, so that they are granted repeatedly. kvorum shows a single key without an end.
	span := pick(r, [2]string{"k0", "k5"}, [2]string{"k0", "k9"}, [2]string{"k0", "\x00"}, [2]string{"k5", "k9"},
		[2]string{"k5", ""}, [2]string{"k8", ""}, invalidRange)
	key, end := []byte(span[0]), []byte(span[1])
	switch dice := r.IntN(40); {
	case dice < 11:
		right := pick(r, authpb.Permission_READ, authpb.Permission_WRITE, authpb.Permission_READWRITE, authpb.Permission_READWRITE)
		permission := &authpb.Permission{PermType: right, Key: key, RangeEnd: end}
		return auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: permission})
	case dice < 16:
		end = pick(r, end, end, []byte("a"))
		return auth.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: role, Key: key, RangeEnd: end})
	case dice < 23:
		return auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: role})
	case dice < 25:
		return auth.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: user, Role: role})
	case dice < 28:
		return auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: pick(r, "r0", "r1", "r2", "")})
	case dice < 29:
		return auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: role})
	case dice < 32:
		options := &authpb.UserAddOptions{NoPassword: r.IntN(2) == 0}
		return auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: user, Password: "secret", Options: options})
	case dice < 33:
		return auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: user})
	case dice < 35:
		q := &pb.AuthUserChangePasswordRequest{Name: user, Password: pick(r, "other", "")}
		q.HashedPassword = pick(r, "", "not base64")
		return auth.UserChangePassword(ctx, q)
	case dice < 36:
		return auth.AuthDisable(ctx, &pb.AuthDisableRequest{})
	}
	return auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
}

func (r *randomRequests) key() []byte { return fmt.Append(nil, "k", r.IntN(10), pick(r, "", "x")) }

// span returns a key or a range, which may be empty. The end of an inverted range is just below its key, because the
// replay rejects a transaction with a permission between the two.
func (r *randomRequests) span() (key, end []byte) {
	key = r.key()
	switch r.IntN(12) {
	case 0, 5:
		if r.openEnded {
			return key, []byte{0}
		}
	case 1:
		return key, key
	case 2:
		return append(key, 'z'), append(slices.Clone(key), 'y')
	case 3, 4:
		return key, []byte{'k', key[1] + 1 + byte(r.IntN(2))}
	}
	return key, nil
}

func (r *randomRequests) lease() int64 { return pick[int64](r, 1, 2, 3, -4) }

func (r *randomRequests) someRevision() int64 { return max(1, r.revision+2-r.Int64N(30)) }

func (r *randomRequests) put() *pb.PutRequest {
	q := &pb.PutRequest{Key: r.key(), PrevKv: r.IntN(6) == 0}
	if !r.openEnded {
		q.IgnoreValue, q.IgnoreLease = r.IntN(8) == 0, r.IntN(8) == 0
	}
	if !q.IgnoreValue || r.IntN(10) == 0 {
		q.Value = fmt.Append(nil, r.IntN(3))
	}
	if r.IntN(5) == 0 {
		q.Lease = r.lease()
	}
	return q
}

func (r *randomRequests) delete() *pb.DeleteRangeRequest {
	key, end := r.span()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: r.IntN(6) == 0}
}

func (r *randomRequests) txn(depth int) *pb.TxnRequest {
	q := new(pb.TxnRequest)
	comparisons := r.IntN(3)
	if r.plainTxn {
		comparisons = max(1, comparisons)
	}
	for range comparisons {
		c := &pb.Compare{Result: pb.Compare_CompareResult(r.IntN(5)), Target: pb.Compare_CompareTarget(r.IntN(6))}
		c.Key, c.RangeEnd = r.span()
		switch r.IntN(5) { // The value need not match the target.
		case 0:
			c.TargetUnion = &pb.Compare_Version{Version: r.Int64N(3)}
		case 1:
			c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: r.someRevision()}
		case 2:
			c.TargetUnion = &pb.Compare_ModRevision{ModRevision: r.someRevision()}
		case 3:
			c.TargetUnion = &pb.Compare_Value{Value: fmt.Append(nil, r.IntN(3))}
		case 4:
			c.TargetUnion = &pb.Compare_Lease{Lease: r.lease()}
		}
		q.Compare = append(q.Compare, c)
	}
	for _, branch := range []*[]*pb.RequestOp{&q.Success, &q.Failure} {
		for range r.IntN(3) {
			*branch = append(*branch, r.operation(depth))
		}
	}
	return q
}

func (r *randomRequests) operation(depth int) *pb.RequestOp {
	switch dice := r.IntN(8); {
	case dice < 2 && depth > 0 && !r.plainTxn:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r.txn(depth - 1)}}
	case dice == 2 && !r.withoutReads:
		q := &pb.RangeRequest{Revision: pick(r, 0, 0, 0, -1, -2, r.someRevision()), Limit: r.Int64N(3) - 1}
		q.Key, q.RangeEnd = r.span()
		q.SortOrder = pb.RangeRequest_SortOrder(r.IntN(4))
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
	case dice < 5:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r.delete()}}
	}
	put := r.put()
	if r.plainTxn {
		put.PrevKv, put.Lease = false, 0
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}
