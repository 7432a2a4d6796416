package etcdimport

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"iter"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/commandpb"
	"github.com/kvorum/kvorum/internal/format/etcdwal"
	"github.com/kvorum/kvorum/state"
)

// replay applies the requests in etcd's log to a state, with the results that they had in
// etcd. A request in the log need not have succeeded there: etcd decides that when it
// applies the entry, from the keys, alarms, users and roles at that point.
type replay struct {
	machine *state.Machine
	loader  *state.Loader // If it is nil, v3 requests other than alarms are only decoded.
	users   *state.Users  // users and roles after the last change of either
	alarms  map[alarm]bool
	after   uint64 // index of the last entry that the state contains
	v2      *v2Store

	// lenient is set for etcd before 3.7, which checked fewer permissions in a transaction: none for nested
	// transactions, and for a put only the permission to write its key.
	lenient bool

	changes int // requests that were applied
}

type alarm struct {
	kind   pb.AlarmType
	member uint64
}

// leaseSecondsMin is the shortest TTL that etcd grants with its default settings.
const leaseSecondsMin = 2

// entries applies entries whose indexes lie in (first, last].
func (r *replay) entries(ctx context.Context, o Options, all iter.Seq2[etcdwal.Entry, error], first, last uint64) error {
	for e, err := range all {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if err := r.entry(e); err != nil {
			return err
		}
		o.Progress("Applying the log", int64(e.Index-first), int64(last-first))
	}
	return nil
}

// entry applies an entry to the stores that do not contain it yet.
func (r *replay) entry(e etcdwal.Entry) error {
	if err := r.apply(e); err != nil {
		return fmt.Errorf("entry %d of the log: %w", e.Index, err)
	}
	return nil
}

func (r *replay) apply(e etcdwal.Entry) error {
	switch v2, ok := parseV2Request(e.Data); {
	case len(e.Data) == 0:
		return nil // the empty entry of a new leader
	case (e.Membership || ok) && e.Index <= r.v2.after:
		return nil
	case e.Membership:
		return r.v2.membership(e)
	case ok:
		return r.v2.request(&v2)
	case e.Index <= r.after:
		return nil
	}
	q := new(pb.InternalRaftRequest)
	if err := proto.Unmarshal(e.Data, q); err != nil {
		return err
	}
	return r.request(q)
}

func (r *replay) request(q *pb.InternalRaftRequest) error {
	if r.suspended(q) {
		return nil
	}
	if q.Alarm != nil {
		r.alarm(q.Alarm)
		return nil
	}
	c, err := commandOf(q)
	if err != nil || c.Request == nil || r.loader == nil {
		return err
	}
	principal, permitted, err := r.principal(q, c.Kind)
	if err != nil || !permitted {
		return err
	}
	c.Principal = principal
	out, err := r.loader.Apply(c)
	if err != nil {
		return err
	}
	if slices.Contains(impossible, out.Refusal) {
		return fmt.Errorf("a request that etcd does not accept: %w", out.Refusal)
	}
	if out.Refusal != nil {
		return nil
	}
	r.changes++
	if c.Kind == state.Auth {
		return r.readUsers()
	}
	return nil
}

// impossible are refusals of requests that etcd does not even write to its log.
var impossible = []*fault.Fault{
	fault.Malformed, fault.NotCapable, fault.EmptyKey, fault.ValueProvided, fault.LeaseProvided,
	fault.TooManyOps, fault.DuplicateKey, fault.InvalidSortOption, fault.TxnTooCostly,
}

// readUsers reads the users from the state.
func (r *replay) readUsers() error {
	if err := r.loader.Commit(); err != nil {
		return err
	}
	r.users = r.machine.View().Users()
	return nil
}

// suspended reports whether an alarm prevents a request.
func (r *replay) suspended(q *pb.InternalRaftRequest) bool {
	if r.alarmed(pb.AlarmType_CORRUPT) {
		return q.Put != nil || q.DeleteRange != nil || q.Txn != nil || q.Compaction != nil || q.LeaseGrant != nil || q.LeaseRevoke != nil
	}
	addsData := q.Put != nil || q.LeaseGrant != nil || putsIn(q.Txn)
	return r.alarmed(pb.AlarmType_NOSPACE) && addsData
}

func putsIn(q *pb.TxnRequest) bool {
	put := func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil }
	return slices.ContainsFunc(q.GetSuccess(), put) || slices.ContainsFunc(q.GetFailure(), put)
}

func (r *replay) alarmed(kind pb.AlarmType) bool {
	for a := range r.alarms {
		if a.kind == kind {
			return true
		}
	}
	return false
}

func (r *replay) alarm(q *pb.AlarmRequest) {
	a := alarm{q.Alarm, q.MemberID}
	switch {
	case q.Action == pb.AlarmRequest_ACTIVATE && q.Alarm != pb.AlarmType_NONE:
		r.alarms[a] = true
	case q.Action == pb.AlarmRequest_DEACTIVATE:
		delete(r.alarms, a)
	}
}

// principal returns the user for whom a command is applied. It returns false if etcd has
// refused the request: unlike this program, etcd refuses requests for keys if any user or
// role has changed since they were admitted.
func (r *replay) principal(q *pb.InternalRaftRequest, kind state.Kind) (p state.Principal, permitted bool, err error) {
	if !r.users.Enabled() {
		return state.Cluster, true, nil
	}
	name := q.GetHeader().GetUsername()
	user, exists := r.users.User(name)
	root := exists && user.Has(state.RootRole)
	switch kind {
	case state.Auth:
		return state.Cluster, root, nil
	case state.LeaseRevoke:
		if err := r.loader.Commit(); err != nil {
			return p, false, err
		}
		if root || empty(r.machine.View().LeaseKeys(state.LeaseID(q.LeaseRevoke.ID))) {
			return state.Cluster, true, nil
		}
	case state.Put, state.DeleteRange, state.Txn:
	default:
		return state.Cluster, true, nil
	}
	now := uint64(r.users.Revision())
	if !exists || q.Header.AuthRevision < now {
		return p, false, nil
	}
	p = state.Principal{User: name, Revision: now}
	if kind == state.Txn && r.lenient {
		return state.Cluster, r.machine.View().Access(p).Txn(checkedBefore37(q.Txn)) == nil, nil
	}
	return p, true, nil
}

// checkedBefore37 returns the parts of a transaction whose permissions etcd checked before 3.7.
func checkedBefore37(q *pb.TxnRequest) *pb.TxnRequest {
	checked := &pb.TxnRequest{Compare: q.Compare}
	for _, op := range slices.Concat(q.Success, q.Failure) {
		if put := op.GetRequestPut(); put != nil {
			op = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: put.Key}}}
		}
		if op.GetRequestTxn() == nil {
			checked.Success = append(checked.Success, op)
		}
	}
	return checked
}

func empty(keys iter.Seq[string]) bool {
	for range keys {
		return false
	}
	return true
}

// commandOf returns the command for a request, without a request if it changes nothing.
func commandOf(q *pb.InternalRaftRequest) (c state.Command, err error) {
	switch {
	case q.Put != nil:
		return state.Command{Kind: state.Put, Request: q.Put}, nil
	case q.DeleteRange != nil:
		return state.Command{Kind: state.DeleteRange, Request: q.DeleteRange}, nil
	case q.Txn != nil:
		return state.Command{Kind: state.Txn, Request: q.Txn}, nil
	case q.Compaction != nil:
		return state.Command{Kind: state.Compact, Request: q.Compaction}, nil
	case q.LeaseGrant != nil:
		q.LeaseGrant.TTL = max(leaseSecondsMin, q.LeaseGrant.TTL)
		return state.Command{Kind: state.LeaseGrant, Request: q.LeaseGrant}, nil
	case q.LeaseRevoke != nil:
		return state.Command{Kind: state.LeaseRevoke, Request: q.LeaseRevoke}, nil
	case q.LeaseCheckpoint != nil:
		return state.Command{Kind: state.LeaseCheckpoint, Request: q.LeaseCheckpoint}, nil
	}
	change, err := authChangeOf(q)
	if err != nil || change != nil {
		return state.Command{Kind: state.Auth, Request: &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{change}}}, err
	}
	if !withoutEffect(q) {
		return c, errors.New("this version does not know the request: the log was written by a newer etcd")
	}
	return c, nil
}

// withoutEffect reports whether a request changes neither keys nor leases nor users.
func withoutEffect(q *pb.InternalRaftRequest) bool {
	return q.Range != nil || q.Authenticate != nil || q.AuthStatus != nil ||
		q.AuthUserGet != nil || q.AuthUserList != nil || q.AuthRoleGet != nil || q.AuthRoleList != nil ||
		q.ClusterVersionSet != nil || q.ClusterMemberAttrSet != nil || q.DowngradeInfoSet != nil || q.DowngradeVersionTest != nil
}

// authChangeOf returns the change of users or roles that a request asks for, or nil.
func authChangeOf(q *pb.InternalRaftRequest) (*commandpb.AuthChange, error) {
	switch {
	case q.AuthEnable != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE}, nil
	case q.AuthDisable != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_DISABLE}, nil
	case q.AuthUserAdd != nil:
		u := q.AuthUserAdd
		c := &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: u.Name, NoPassword: u.Options.GetNoPassword()}
		if c.NoPassword {
			return c, nil
		}
		var err error
		c.PasswordHash, err = passwordHash(u.Password, u.HashedPassword)
		return c, err
	case q.AuthUserChangePassword != nil:
		u := q.AuthUserChangePassword
		hash, err := passwordHash(u.Password, u.HashedPassword)
		return &commandpb.AuthChange{Op: commandpb.AuthChange_CHANGE_PASSWORD, User: u.Name, PasswordHash: hash}, err
	case q.AuthUserDelete != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_USER, User: q.AuthUserDelete.Name}, nil
	case q.AuthUserGrantRole != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: q.AuthUserGrantRole.User, Role: q.AuthUserGrantRole.Role}, nil
	case q.AuthUserRevokeRole != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE_ROLE, User: q.AuthUserRevokeRole.Name, Role: q.AuthUserRevokeRole.Role}, nil
	case q.AuthRoleAdd != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: q.AuthRoleAdd.Name}, nil
	case q.AuthRoleDelete != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_ROLE, Role: q.AuthRoleDelete.Role}, nil
	case q.AuthRoleGrantPermission != nil:
		g := q.AuthRoleGrantPermission
		return &commandpb.AuthChange{Op: commandpb.AuthChange_GRANT, Role: g.Name, Key: g.Perm.GetKey(), RangeEnd: g.Perm.GetRangeEnd(), Right: int32(g.Perm.GetPermType())}, nil
	case q.AuthRoleRevokePermission != nil:
		g := q.AuthRoleRevokePermission
		return &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE, Role: g.Role, Key: g.Key, RangeEnd: g.RangeEnd}, nil
	}
	return nil, nil
}

// passwordHash returns the hash of a password. etcd 3.4 writes the password itself to its
// log, later versions the hash.
func passwordHash(password, hashed string) (string, error) {
	const bytesMax = 72 // bcrypt, and therefore etcd 3.4, ignores further bytes
	if password == "" {
		hash, err := base64.StdEncoding.DecodeString(hashed)
		if err != nil {
			return "", errors.New("a password's hash cannot be read")
		}
		return string(hash), nil
	}
	hash, err := bcrypt.GenerateFromPassword([]byte(password)[:min(bytesMax, len(password))], bcrypt.DefaultCost)
	return string(hash), err
}
