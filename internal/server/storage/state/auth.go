package state

import (
	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
)

// Users are the users and roles of a cluster.
type (
	Users      = auth.Set
	User       = auth.User
	Role       = auth.Role
	Permission = auth.Permission
	TokenKey   = auth.TokenKey
)

// RootRole is the role that may do everything, and GuestRole the one of requests of the
// v2 API without credentials.
const (
	RootRole  = auth.Root
	GuestRole = auth.Guest
)

// BuiltInRole reports whether a role exists without being created.
func BuiltInRole(name string) bool { return auth.BuiltIn(name) }

// UserOf returns a user as etcd stores it.
func UserOf(m *authpb.User) User { return auth.UserOf(m) }

// RoleOf returns a role as etcd stores it, without permissions that permit nothing.
func RoleOf(m *authpb.Role) Role { return auth.RoleOf(m) }

// SameUsers reports whether two views have the same users, roles and administrative records.
// It may return false although they are equal.
func (v *View) SameUsers(other *View) bool { return v.auth == other.auth }

// UsersChanged returns a channel that is closed once the state machine has a newer view for which SameUsers is false.
func (v *View) UsersChanged() <-chan struct{} { return v.usersChanged }

// Users returns the users and roles. Its methods are safe to call even if it is nil.
func (v *View) Users() *Users { return v.auth }

// changeAuth changes users and roles. The caller has already authorized the command.
func (b *batch) changeAuth(q *commandpb.AuthRequest) (Outcome, error) {
	change := b.next.auth.Begin()
	for _, c := range q.Changes {
		if f := applyAuth(change, c, b.next.Format); f != nil {
			return refuse(f), nil
		}
	}

	b.next.auth = change.Done(&b.rows)

	return Outcome{}, nil
}

func applyAuth(change *auth.Change, c *commandpb.AuthChange, format uint32) *fault.Fault {
	if format >= adminFormat {
		if f, ok := applyTokenKey(change, c); ok {
			return f
		}
	}
	switch c.Op {
	case commandpb.AuthChange_ENABLE:
		return change.Enable()
	case commandpb.AuthChange_DISABLE:
		change.Disable()
		return nil
	case commandpb.AuthChange_ADD_TOKEN_KEY:
		if len(c.Secret) == 0 || len(c.Secret) > 255 {
			return fault.Malformed
		}
		change.AddTokenKey(string(c.Secret), c.Created)
		return nil
	case commandpb.AuthChange_ADD_USER:
		return change.AddUser(User{Name: c.User, PasswordHash: c.PasswordHash, NoPassword: c.NoPassword})
	case commandpb.AuthChange_DELETE_USER:
		f := change.DeleteUser(c.User)
		if f == nil && format >= adminFormat {
			change.RecordDeletion(c.User, c.Created)
		}
		return f
	case commandpb.AuthChange_CHANGE_PASSWORD:
		return change.ChangePassword(c.User, c.PasswordHash)
	case commandpb.AuthChange_GRANT_ROLE:
		return change.GrantRole(c.User, c.Role)
	case commandpb.AuthChange_REVOKE_ROLE:
		return change.RevokeRole(c.User, c.Role)
	case commandpb.AuthChange_SET_ROLES:
		return change.SetRoles(c.User, c.Roles)
	case commandpb.AuthChange_ADD_ROLE:
		return change.AddRole(Role{Name: c.Role, Guest: c.Guest})
	case commandpb.AuthChange_DELETE_ROLE:
		return change.DeleteRole(c.Role)
	case commandpb.AuthChange_GRANT:
		of, valid := auth.PermissionRange(c.Key, c.RangeEnd)
		right, known := auth.RightOf(authpb.Permission_Type(c.Right))
		if !valid || !known {
			return fault.InvalidAuthMgmt
		}
		return change.Grant(c.Role, Permission{Range: of, Right: right, WithEnd: format >= originsFormat && auth.HasKeyEnd(c.Key, c.RangeEnd)})
	case commandpb.AuthChange_REVOKE:
		return change.Revoke(c.Role, auth.RangeOf(c.Key, c.RangeEnd))
	}
	return fault.Malformed
}

// changeOwnPassword changes the password of the principal. Access.User has refused the command if that password
// has changed since it was verified, so a user cannot overwrite a concurrent reset.
func (b *batch) changeOwnPassword(q *commandpb.AuthChange) (Outcome, error) {
	c := &commandpb.AuthChange{Op: commandpb.AuthChange_CHANGE_PASSWORD, User: b.principal.User, PasswordHash: q.PasswordHash}
	return b.changeAuth(&commandpb.AuthRequest{Changes: []*commandpb.AuthChange{c}})
}
