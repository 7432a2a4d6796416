package etcdimport

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// This file has the rules by which etcd checks permissions and changes users, where they differ from kvorum's.

// readUsers reads the users from the state.
func (r *replay) readUsers() error {
	if err := r.loader.Commit(); err != nil {
		return err
	}
	r.users = r.machine.View().Users()
	return nil
}

// readPermissions returns the permissions of each role, as etcd stores them.
func readPermissions(f *etcdfile.File) (map[string][]*authpb.Permission, error) {
	all := map[string][]*authpb.Permission{}
	return all, f.Pairs(etcdfile.RoleBucket, func(name, value []byte) error {
		var role authpb.Role
		err := proto.Unmarshal(value, &role)
		all[string(name)] = role.KeyPermission
		return err
	})
}

// permits reports whether etcd's authentication lets a request pass. Unlike kvorum, etcd refuses a request for keys if
// any user or role has changed since it was admitted.
func (r *replay) permits(q *pb.InternalRaftRequest, kind state.Kind, by rules) (bool, error) {
	if !r.users.Enabled() || (r.unchecked && by == earlyRules) {
		return true, nil
	}
	user, exists := r.users.User(q.GetHeader().GetUsername())
	root := exists && user.Has(state.RootRole)
	current := exists && q.Header.AuthRevision >= uint64(r.users.Revision())
	checked := q.Txn
	switch kind {
	case state.Auth:
		return root, nil
	case state.Put:
		checked = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: q.Put}}}}
	case state.DeleteRange:
		op := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: q.DeleteRange}
		checked = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: op}}}
	case state.Txn:
		if by == earlyRules {
			if checked = checkedEarly(q.Txn); len(checked.Compare)+len(checked.Success) == 0 {
				return true, nil
			}
		}
	case state.LeaseRevoke:
	default:
		return true, nil
	}
	if root {
		return current || kind == state.LeaseRevoke, nil
	}

	if err := r.loader.Commit(); err != nil { // The checks read the keys of leases.
		return false, err
	}
	view := r.machine.View()
	access := view.Access(state.Principal{User: user.Name, Revision: uint64(r.users.Revision())})
	if kind == state.LeaseRevoke {
		id := state.LeaseID(q.LeaseRevoke.ID)
		return view.LeaseKeyCount(id) == 0 || (current && access.WriteLease(id) == nil), nil
	}
	permitted := current && access.Txn(checked) == nil
	if permitted && kind == state.Txn && r.hasUndecidableRange(user, checked) {
		return false, fmt.Errorf("it has a range whose end precedes its key, so %w", errUndecidable)
	}
	return permitted, nil
}

// checkedEarly returns the parts of a transaction whose permissions earlyRules check: no nested transactions, and for a
// put only the permission to write its key.
func checkedEarly(q *pb.TxnRequest) *pb.TxnRequest {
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

// principal returns the principal for an admitted command, which the history records as the author of its changes.
func (r *replay) principal(q *pb.InternalRaftRequest, kind state.Kind) state.Principal {
	user, exists := r.users.User(q.GetHeader().GetUsername())
	byUser := kind == state.Put || kind == state.DeleteRange ||
		(kind == state.Txn && !r.version.before(5)) || // The state would refuse some that earlyRules admit.
		(kind == state.LeaseRevoke && !user.Has(state.RootRole)) // etcd expires leases as root.
	if !r.users.Enabled() || r.unchecked || !exists || !byUser {
		return state.Cluster
	}
	return state.Principal{User: user.Name, Revision: uint64(r.users.Revision())}
}

// hasUndecidableRange reports whether a transaction has a range whose end precedes its key, with a permission of the
// user between the two. etcd's search for the permission of the key may stop at that one, depending on the shape of its
// interval tree. Without such a permission, the range needs the permission for its key, as in kvorum.
func (r *replay) hasUndecidableRange(user state.User, q *pb.TxnRequest) bool {
	undecidable := func(key, end []byte) bool {
		if len(end) == 0 || string(end) == "\x00" || bytes.Compare(end, key) >= 0 {
			return false
		}
		return slices.ContainsFunc(user.Roles, func(name string) bool {
			role, _ := r.users.Role(name)
			return slices.ContainsFunc(role.Permissions, func(p state.Permission) bool {
				return p.Range.From >= string(end) && p.Range.To != "" && p.Range.To <= string(key)
			})
		})
	}
	inCompare := func(c *pb.Compare) bool { return undecidable(c.GetKey(), c.GetRangeEnd()) }
	inOperation := func(op *pb.RequestOp) bool {
		get, del, nested := op.GetRequestRange(), op.GetRequestDeleteRange(), op.GetRequestTxn()
		return undecidable(get.GetKey(), get.GetRangeEnd()) || undecidable(del.GetKey(), del.GetRangeEnd()) ||
			(nested != nil && r.hasUndecidableRange(user, nested))
	}
	return slices.ContainsFunc(q.Compare, inCompare) ||
		slices.ContainsFunc(q.Success, inOperation) || slices.ContainsFunc(q.Failure, inOperation)
}

// changePermissions applies a request that grants or revokes a permission.
//
// A role of kvorum has one permission for each range. A role of etcd has a list that is sorted by key, in which a grant
// replaces only the first permission with its key, and only if the ends are equal. So a range may be listed several
// times, and has the rights of all those entries. The replay keeps etcd's list, and derives the role from it.
func (r *replay) changePermissions(q *pb.InternalRaftRequest) error {
	grant, revoke := q.AuthRoleGrantPermission, q.AuthRoleRevokePermission
	name := grant.GetName() + revoke.GetRole()
	roles := r.users.Roles()
	at := slices.IndexFunc(roles, func(role state.Role) bool { return role.Name == name })
	if at < 0 {
		return nil
	}
	list, changed := withoutPermission(r.permissions[name], revoke)
	if grant != nil {
		if changed = r.acceptsPermission(grant.Perm); changed {
			list = withPermission(list, grant.Perm)
		}
	}
	if !changed {
		return nil
	}

	r.permissions[name] = list
	roles[at].Permissions = state.RoleOf(&authpb.Role{KeyPermission: list}).Permissions
	if err := r.loader.SetUsers(r.users.Enabled(), uint64(r.users.Revision())+1, r.users.Users(), roles); err != nil {
		return err
	}
	r.changes++
	return r.readUsers()
}

// acceptsPermission reports whether etcd grants a permission. etcd 3.4.23 also stores one with an invalid range, which
// permits nothing, but raises the revision of the users.
func (r *replay) acceptsPermission(p *authpb.Permission) bool {
	key, end := p.GetKey(), p.GetRangeEnd()
	valid := len(key) > 0 && (len(end) == 0 || string(end) == "\x00" || bytes.Compare(end, key) > 0)
	return valid || (p != nil && r.version.before(5))
}

// withPermission adds a permission to etcd's list.
func withPermission(list []*authpb.Permission, p *authpb.Permission) []*authpb.Permission {
	byKey := func(a, b *authpb.Permission) int { return bytes.Compare(a.GetKey(), b.GetKey()) }
	if first, found := slices.BinarySearchFunc(list, p, byKey); found && bytes.Equal(list[first].RangeEnd, p.RangeEnd) {
		list[first] = p
		return list
	}
	list = append(list, p)
	slices.SortStableFunc(list, byKey)
	return list
}

// withoutPermission removes a range from etcd's list, and reports whether it was listed. q may be nil.
func withoutPermission(list []*authpb.Permission, q *pb.AuthRoleRevokePermissionRequest) (_ []*authpb.Permission, listed bool) {
	rest := slices.DeleteFunc(list, func(p *authpb.Permission) bool {
		return q != nil && bytes.Equal(p.GetKey(), q.Key) && bytes.Equal(p.GetRangeEnd(), q.RangeEnd)
	})
	return rest, len(rest) < len(list)
}

// authChangeOf returns the change of users or roles that a request asks for, or nil. It returns false if etcd refuses
// a change that kvorum would accept.
func (r *replay) authChangeOf(q *pb.InternalRaftRequest) (_ *commandpb.AuthChange, accepted bool) {
	switch {
	case q.AuthRoleGrantPermission != nil: // see changePermissions
		return &commandpb.AuthChange{Op: commandpb.AuthChange_GRANT}, true
	case q.AuthRoleRevokePermission != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE}, true
	case q.AuthEnable != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE}, true
	case q.AuthDisable != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_DISABLE}, true
	case q.AuthUserAdd != nil:
		u := q.AuthUserAdd
		c := &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: u.Name, NoPassword: u.Options.GetNoPassword()}
		return c, c.NoPassword || r.setPassword(c, u.Password, u.HashedPassword)
	case q.AuthUserChangePassword != nil:
		u := q.AuthUserChangePassword
		c := &commandpb.AuthChange{Op: commandpb.AuthChange_CHANGE_PASSWORD, User: u.Name}
		user, _ := r.users.User(u.Name)
		return c, user.NoPassword || r.setPassword(c, u.Password, u.HashedPassword)
	case q.AuthUserDelete != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_USER, User: q.AuthUserDelete.Name}, true
	case q.AuthUserGrantRole != nil:
		g := q.AuthUserGrantRole
		_, exists := r.users.Role(g.Role) // Of kvorum's built-in roles, etcd has only root.
		return &commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: g.User, Role: g.Role}, exists || g.Role == state.RootRole
	case q.AuthUserRevokeRole != nil:
		g := q.AuthUserRevokeRole
		return &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE_ROLE, User: g.Name, Role: g.Role}, true
	case q.AuthRoleAdd != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: q.AuthRoleAdd.Name}, true
	case q.AuthRoleDelete != nil:
		return &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_ROLE, Role: q.AuthRoleDelete.Role}, true
	}
	return nil, true
}

// setPassword sets the password hash of a change, and returns false if etcd cannot decode it. etcd 3.4 writes the
// password itself to its log, later versions the hash.
func (r *replay) setPassword(c *commandpb.AuthChange, password, hashed string) bool {
	const bytesMax = 72 // bcrypt, and therefore etcd 3.4, ignores further bytes
	hash, err := base64.StdEncoding.DecodeString(hashed)
	if password != "" || (hashed == "" && r.version.before(5)) {
		hash, err = bcrypt.GenerateFromPassword([]byte(password)[:min(bytesMax, len(password))], bcrypt.DefaultCost)
	}
	c.PasswordHash = string(hash)
	return err == nil
}
