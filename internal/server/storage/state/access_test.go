package state_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// accessModel is the rules of permissions once more, key by key: a range is permitted if
// every key in it is, whether it exists or not.
type accessModel struct {
	root       map[string]bool
	granted    map[string][]*authpb.Permission // by user
	boundaries []string                        // keys at which a right may begin or end
}

func (m *accessModel) mayKey(user string, right authpb.Permission_Type, key string) bool {
	return m.root[user] || slices.ContainsFunc(m.granted[user], func(p *authpb.Permission) bool {
		return (p.PermType == right || p.PermType == authpb.Permission_READWRITE) && inRange(key, p.Key, p.RangeEnd)
	})
}

func (m *accessModel) may(user string, right authpb.Permission_Type, key, end []byte) bool {
	if end := string(end); end != "" && end != "\x00" && end <= string(key) {
		return m.mayKey(user, right, string(key))
	}
	for _, k := range append(m.boundaries, string(key)) {
		for _, k := range []string{k, k + "\x00"} { // rights do not change between these
			if inRange(k, key, end) && !m.mayKey(user, right, k) {
				return false
			}
		}
	}
	return true
}

func (m *accessModel) mayLease(v *state.View, user string, right authpb.Permission_Type, id int64) bool {
	for key := range v.LeaseKeys(state.LeaseID(id)) {
		if !m.mayKey(user, right, key) {
			return false
		}
	}
	return true
}

const (
	read  = authpb.Permission_READ
	write = authpb.Permission_WRITE
)

func (m *accessModel) mayPut(v *state.View, user string, q *pb.PutRequest) bool {
	return m.mayKey(user, write, string(q.Key)) && (!q.PrevKv || m.mayKey(user, read, string(q.Key))) &&
		(q.Lease == 0 || m.mayLease(v, user, write, q.Lease))
}

func (m *accessModel) mayDelete(user string, q *pb.DeleteRangeRequest) bool {
	return m.may(user, write, q.Key, q.RangeEnd) && (!q.PrevKv || m.may(user, read, q.Key, q.RangeEnd))
}

func (m *accessModel) mayTxn(v *state.View, user string, q *pb.TxnRequest) bool {
	for _, c := range q.Compare {
		if !m.may(user, read, c.Key, c.RangeEnd) {
			return false
		}
	}
	for _, op := range slices.Concat(q.Success, q.Failure) {
		if r := op.GetRequestRange(); r != nil && !m.may(user, read, r.Key, r.RangeEnd) {
			return false
		}
		if r := op.GetRequestPut(); r != nil && !m.mayPut(v, user, r) {
			return false
		}
		if r := op.GetRequestDeleteRange(); r != nil && !m.mayDelete(user, r) {
			return false
		}
		if r := op.GetRequestTxn(); r != nil && !m.mayTxn(v, user, r) {
			return false
		}
	}
	return true
}

// mayCommand returns whether a user may propose a command. Changes of the tree are not
// decided here: see checkTree.
func (m *accessModel) mayCommand(v *state.View, user string, c state.Command) bool {
	switch q := c.Request.(type) {
	case *pb.PutRequest:
		return m.mayPut(v, user, q)
	case *pb.DeleteRangeRequest:
		return m.mayDelete(user, q)
	case *pb.TxnRequest:
		return m.mayTxn(v, user, q)
	case *pb.LeaseGrantRequest:
		return user != "" && user != "deleted"
	case *pb.LeaseRevokeRequest:
		return user != "" && user != "deleted" && m.mayLease(v, user, write, q.ID)
	case *pb.CompactionRequest:
		return m.root[user]
	}
	return false // only members propose the others
}

// permissions gives each user some random ones.
func (r generator) permissions(m *accessModel, users []string) (changes []*commandpb.AuthChange) {
	for _, user := range users {
		changes = append(changes,
			&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: user},
			&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: user},
			&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: user, Role: user})
		for range r.IntN(8) {
			p := &authpb.Permission{Key: r.key(), RangeEnd: r.end(), PermType: authpb.Permission_Type(r.IntN(3))}
			if end := string(p.RangeEnd); end != "" && end != "\x00" && end <= string(p.Key) {
				p.RangeEnd = nil
			}
			if r.IntN(6) == 0 {
				p.Key, p.RangeEnd = []byte{0}, []byte{0}
			}
			same := func(o *authpb.Permission) bool {
				return string(o.Key) == string(p.Key) && string(o.RangeEnd) == string(p.RangeEnd)
			}
			m.granted[user] = append(slices.DeleteFunc(m.granted[user], same), p)
			m.boundaries = append(m.boundaries, string(p.Key), string(p.RangeEnd))
			changes = append(changes, &commandpb.AuthChange{
				Op: commandpb.AuthChange_GRANT, Role: user, Key: p.Key, RangeEnd: p.RangeEnd, Right: int32(p.PermType),
			})
		}
	}
	return changes
}

// A command of a user is refused exactly if the model refuses it, and otherwise does what
// it does without users: the second state machine applies only the permitted commands, as the
// cluster's. Reads, and the early check of commands, decide alike.
func TestRandomAccess_MatchesModel(t *testing.T) {
	testenv.SingleGoroutine(t)
	runs := testenv.ByTier(10, 100, 1000)
	denials := []*fault.Fault{fault.PermissionRefused, fault.UserEmpty, fault.UserNotFound}
	first := testenv.Seed(t)
	for run := range runs {
		seed := first + uint64(run)
		r := generator{rand.New(rand.NewPCG(seed, 0))}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			users := []string{"a", "b", "c", "d"}
			m := &accessModel{root: map[string]bool{"root": true}, granted: map[string][]*authpb.Permission{}}
			setup := append(r.permissions(m, users),
				&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: "root"},
				&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: "root", Role: "root"},
				&commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE})
			secured, open := newTestMachineWithFormat(t, state.Format, false), newTestMachineWithFormat(t, state.Format, false)
			defer func() { secured.Close(); open.Close() }()
			if o := secured.apply(t, state.Command{Kind: state.Auth, Request: &commandpb.AuthRequest{Changes: setup}}); o[0].Refusal != nil {
				t.Fatal(o[0].Refusal)
			}
			open.apply(t)
			for range 200 {
				if r.IntN(15) == 0 { // the rights of a user change
					user := users[r.IntN(len(users))]
					delete(m.granted, user)
					changes := append([]*commandpb.AuthChange{
						{Op: commandpb.AuthChange_DELETE_USER, User: user}, {Op: commandpb.AuthChange_DELETE_ROLE, Role: user},
					}, r.permissions(m, []string{user})...)
					c := state.Command{Kind: state.Auth, Principal: state.Cluster, Request: &commandpb.AuthRequest{Changes: changes}}
					if o := secured.apply(t, c); o[0].Refusal != nil {
						t.Fatal(o[0].Refusal)
					}
					open.apply(t)
				}
				v := secured.View()
				user := append(users, "root", "", "unknown", "deleted")[r.IntN(len(users)+4)]
				p := state.Principal{User: user, Revision: 1 << 40}
				switch user {
				case "":
					p = state.Principal{}
				case "unknown": // the name in a certificate, whereas "deleted" has a token
					p.Revision = math.MaxUint64
				}
				q := r.read(int64(v.Revision))
				if want, got := m.may(user, read, q.Key, q.RangeEnd), v.Access(p).Read(q.Key, q.RangeEnd) == nil; got != want {
					t.Fatalf("%q reads %q %q: %v, want %v of %v", user, q.Key, q.RangeEnd, got, want, m.granted[user])
				}

				c := r.command(int64(v.Revision), int64(v.Compacted))
				if r.IntN(3) > 0 { // often succeeds
					c = state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: r.key(), Value: []byte("v"), Lease: r.lease() * r.Int64N(2)}}
				}
				byCluster := c
				byCluster.Principal = state.Cluster
				c.Principal = p
				early := v.Access(p).Command(c)
				got := secured.apply(t, c)[0]
				refused := slices.Contains(denials, got.Refusal)
				if c.Kind == state.Tree {
					m.checkTree(t, user, got)
				} else {
					may := m.mayCommand(v, user, c)
					if may == (early != nil) {
						t.Fatalf("%q early: %v: %v, want %v", user, c, early, may)
					}
					// Without the right, a refusal says nothing about what exists.
					if may && refused || !may && !refused && (got.Refusal == nil || got.Refusal != fault.Of(check(c))) {
						t.Fatalf("%q: %v: %v, want %v of %v", user, c, got.Refusal, may, m.granted[user])
					}
				}
				if refused {
					open.apply(t) // an entry without commands
					continue
				}
				want := open.apply(t, byCluster)[0]
				if got.Refusal != want.Refusal || len(got.Events) != len(want.Events) {
					t.Fatalf("%q: %v: %v, want %v", user, c, got, want)
				}
				if got.Refusal == nil && c.Kind != state.Tree {
					if d := diff(want.Response, got.Response); d != "" {
						t.Fatalf("%q: %v: %s", user, c, d)
					}
				}
				if r.IntN(30) == 0 {
					restoreToNewMachine(t, secured)
				}
			}
			a, err := secured.View().HashKV(0)
			if err != nil {
				t.Fatal(err)
			}
			b, err := open.View().HashKV(0)
			if err != nil || a.Hash != b.Hash {
				t.Errorf("the keys differ: %v", err)
			}
		})
	}
}

// check returns why a request is not valid in any state.
func check(c state.Command) error {
	switch q := c.Request.(type) {
	case *pb.PutRequest:
		return state.CheckPut(q)
	case *pb.DeleteRangeRequest:
		return state.CheckDeleteRange(q)
	case *pb.TxnRequest:
		return state.CheckTxn(q, 0)
	}
	return nil
}

// checkTree expects that a user has changed only keys that it may write, and markers of
// directories.
func (m *accessModel) checkTree(t *testing.T, user string, o state.Outcome) {
	t.Helper()
	for _, e := range o.Events {
		marker := strings.HasSuffix(string(e.Key), "/") && !e.Deleted
		if !marker && !m.mayKey(user, write, string(e.Key)) {
			t.Fatalf("%q has written %q through the tree: %v", user, e.Key, m.granted[user])
		}
	}
}
