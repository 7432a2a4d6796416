//go:build process

package sim

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// accounts is a simple implementation of users, roles and permissions. It does not
// change: a change returns another one.
type accounts struct {
	enabled  bool
	revision uint64
	disabled uint64 // revision at which authentication was last disabled
	users    map[string]user
	roles    map[string]role
}

var noAccounts = &accounts{revision: 1, users: map[string]user{}, roles: map[string]role{}}

type user struct {
	since uint64 // revision before which its credentials are invalid
	roles []string
}

type role struct {
	guest       bool
	permissions []permission
}

type permission struct {
	key, end string
	right    authpb.Permission_Type
}

func (p permission) compare(q permission) int {
	return cmp.Or(strings.Compare(p.key, q.key), strings.Compare(p.end, q.end))
}

// contains reports whether a range as in a request contains a key.
func contains(key, end, name string) bool {
	return name == key || end != "" && name > key && (end == "\x00" || name < end)
}

// may reports whether roles permit a right for all keys of a range, whether they exist
// or not. It tries every key at which a permission begins or ends, and the one after it:
// the rights for the keys in between are the same.
func (a *accounts) may(roles []string, right authpb.Permission_Type, key, end []byte) bool {
	if slices.Contains(roles, "root") {
		return true
	}
	var all []permission
	for _, name := range roles {
		all = append(all, a.roles[name].permissions...)
	}
	names := []string{string(key)}
	for _, p := range all {
		names = append(names, p.key, p.key+"\x00", p.end)
	}
	return !slices.ContainsFunc(names, func(name string) bool {
		return contains(string(key), string(end), name) && !slices.ContainsFunc(all, func(p permission) bool {
			return (p.right == right || p.right == authpb.Permission_READWRITE) && contains(p.key, p.end, name)
		})
	})
}

// refuse returns why a principal may not make a request, or nil. keys returns the keys
// of a lease.
func (a *accounts) refuse(format uint32, p state.Principal, request any, keys func(lease int64) []string) *fault.Fault {
	if !a.enabled || p == state.Cluster {
		return nil
	}
	u, known := a.users[p.User]
	roles := u.roles
	if _, node := request.(nodeRequest); node && p.User == "" {
		if a.roles["guest"].guest {
			roles = []string{"guest"}
		}
	} else if p.User == "" {
		return fault.UserEmpty
	} else if known && p.Revision < max(u.since, a.disabled) {
		return fault.AuthOldRevision
	} else if !known && p.Revision != math.MaxUint64 && format >= 9 { // the token of a deleted user
		return fault.PermissionRefused
	}

	read := func(key, end []byte) bool { return a.may(roles, authpb.Permission_READ, key, end) }
	write := func(key, end []byte) bool { return a.may(roles, authpb.Permission_WRITE, key, end) }
	lease := func(id int64) bool {
		return !slices.ContainsFunc(keys(id), func(key string) bool { return !write([]byte(key), nil) })
	}
	put := func(q *pb.PutRequest) bool {
		return write(q.Key, nil) && (!q.PrevKv || read(q.Key, nil)) && (q.Lease == 0 || lease(q.Lease))
	}
	remove := func(q *pb.DeleteRangeRequest) bool {
		return write(q.Key, q.RangeEnd) && (!q.PrevKv || read(q.Key, q.RangeEnd))
	}
	ok := true
	switch q := request.(type) {
	case *pb.RangeRequest:
		ok = read(q.Key, q.RangeEnd)
	case *pb.PutRequest:
		ok = put(q)
	case *pb.DeleteRangeRequest:
		ok = remove(q)
	case *pb.TxnRequest:
		for _, c := range q.Compare {
			ok = ok && read(c.Key, nil)
		}
		for _, op := range slices.Concat(q.Success, q.Failure) {
			switch op := op.Request.(type) {
			case *pb.RequestOp_RequestRange:
				ok = ok && read(op.RequestRange.Key, op.RequestRange.RangeEnd)
			case *pb.RequestOp_RequestPut:
				ok = ok && put(op.RequestPut)
			case *pb.RequestOp_RequestDeleteRange:
				ok = ok && remove(op.RequestDeleteRange)
			}
		}
	case nodeRequest:
		ok = write([]byte(q.Path), nil)
	case *pb.LeaseGrantRequest:
	case *pb.LeaseRevokeRequest:
		ok = lease(q.ID)
	default: // only for root
		if !known {
			return fault.UserNotFound
		}
		ok = slices.Contains(roles, "root")
	}
	if !ok {
		return fault.PermissionRefused
	}
	return nil
}

// with returns the accounts after a request, or why it is refused as a whole.
func (a *accounts) with(q *commandpb.AuthRequest) (*accounts, *fault.Fault) {
	next := &accounts{a.enabled, a.revision, a.disabled, maps.Clone(a.users), maps.Clone(a.roles)}
	for _, c := range q.Changes {
		changed, refusal := next.change(c, a.revision+1)
		if refusal != nil {
			return a, refusal
		}
		if changed {
			next.revision = a.revision + 1
		}
	}
	return next, nil
}

// change makes one change at a revision, and reports whether it counts as one.
func (a *accounts) change(c *commandpb.AuthChange, revision uint64) (changed bool, refusal *fault.Fault) {
	u, hasUser := a.users[c.User]
	r, hasRole := a.roles[c.Role]
	without := func(u user, role string) user {
		u.roles = slices.DeleteFunc(slices.Clone(u.roles), func(name string) bool { return name == role })
		return u
	}
	p := permission{string(c.Key), string(c.RangeEnd), authpb.Permission_Type(c.Right)}
	at, granted := slices.BinarySearchFunc(r.permissions, p, permission.compare)
	switch c.Op {
	case commandpb.AuthChange_ENABLE:
		if root, ok := a.users["root"]; !ok {
			return false, fault.RootUserNotExist
		} else if !slices.Contains(root.roles, "root") {
			return false, fault.RootRoleNotExist
		}
		a.enabled = true
		return false, nil
	case commandpb.AuthChange_DISABLE:
		if !a.enabled {
			return false, nil
		}
		a.enabled, a.disabled = false, revision
	case commandpb.AuthChange_ADD_USER:
		if hasUser {
			return false, fault.UserExists
		}
		a.users[c.User] = user{since: revision}
	case commandpb.AuthChange_DELETE_USER:
		if a.enabled && c.User == "root" {
			return false, fault.InvalidAuthMgmt
		} else if !hasUser {
			return false, fault.UserNotFound
		}
		delete(a.users, c.User)
	case commandpb.AuthChange_CHANGE_PASSWORD:
		if !hasUser {
			return false, fault.UserNotFound
		}
		u.since = revision
		a.users[c.User] = u
	case commandpb.AuthChange_GRANT_ROLE:
		if !hasUser {
			return false, fault.UserNotFound
		} else if !hasRole && c.Role != "root" {
			return false, fault.RoleNotFound
		} else if slices.Contains(u.roles, c.Role) {
			return false, nil
		}
		u.roles = slices.Sorted(slices.Values(append(slices.Clone(u.roles), c.Role)))
		a.users[c.User] = u
	case commandpb.AuthChange_REVOKE_ROLE:
		if a.enabled && c.User == "root" && c.Role == "root" {
			return false, fault.InvalidAuthMgmt
		} else if !hasUser {
			return false, fault.UserNotFound
		} else if !slices.Contains(u.roles, c.Role) {
			return false, fault.RoleNotGranted
		}
		a.users[c.User] = without(u, c.Role)
	case commandpb.AuthChange_ADD_ROLE:
		if hasRole {
			return false, fault.RoleExists
		}
		a.roles[c.Role] = role{guest: c.Guest}
	case commandpb.AuthChange_DELETE_ROLE:
		if !hasRole {
			return false, fault.RoleNotFound
		}
		delete(a.roles, c.Role)
		for name, u := range a.users {
			a.users[name] = without(u, c.Role)
		}
	case commandpb.AuthChange_GRANT:
		if !hasRole {
			return false, fault.RoleNotFound
		}
		r.permissions = slices.Clone(r.permissions)
		if granted {
			r.permissions[at] = p
		} else {
			r.permissions = slices.Insert(r.permissions, at, p)
		}
		a.roles[c.Role] = r
	case commandpb.AuthChange_REVOKE:
		if !hasRole {
			return false, fault.RoleNotFound
		} else if !granted {
			return false, fault.PermissionNotGranted
		}
		r.permissions = slices.Delete(slices.Clone(r.permissions), at, at+1)
		a.roles[c.Role] = r
	}
	return true, nil
}

// leaseKeys returns the keys that are attached to a lease.
func (m *model) leaseKeys(id int64) (keys []string) {
	for _, h := range m.keys {
		if kv := m.get(h.name, m.revision); kv != nil && kv.Lease == id {
			keys = append(keys, h.name)
		}
	}
	return keys
}

// accountsAt returns the users and roles at an index.
func (o *oracle) accountsAt(index state.Index) *accounts {
	if index < 2 {
		return noAccounts
	}
	return o.entries[index-2].accounts
}

// checkUsers compares a member's users and roles with those of the model.
func (o *oracle) checkUsers(m *member) {
	v := m.state.View()
	if m.known.users != nil && m.known.users.SameUsers(v) && m.known.accounts == o.accountsAt(v.Index) {
		return
	}
	m.known.users, m.known.accounts = v, o.accountsAt(v.Index)
	got := &accounts{enabled: v.Users().Enabled(), revision: uint64(v.Users().Revision()), users: map[string]user{}, roles: map[string]role{}}
	for _, u := range v.Users().Users() {
		got.users[u.Name] = user{uint64(u.Credential), u.Roles}
	}
	for _, r := range v.Users().Roles() {
		all := role{guest: r.Guest}
		for _, p := range r.Message().KeyPermission {
			all.permissions = append(all.permissions, permission{string(p.Key), string(p.RangeEnd), p.PermType})
		}
		slices.SortFunc(all.permissions, permission.compare)
		got.roles[r.Name] = all
	}
	want := *m.known.accounts
	want.disabled = 0 // this is seen by its effect only
	if got, want := fmt.Sprintf("%+v", *got), fmt.Sprintf("%+v", want); got != want {
		o.w.fail("%v at index %d has the users and roles\n%s\nexpected\n%s", m, v.Index, got, want)
	}
}

// login is what a client has to prove who it is. The zero login has no user.
type login struct {
	user     string
	revision uint64 // of users and roles when it was issued
}

// certificate is the login of a client with a certificate, which is always valid.
func certificate(user string) login { return login{user, math.MaxUint64} }

// renew logs in again at a member.
func (l *login) renew(m *member) {
	if l.user != "" && l.revision != math.MaxUint64 {
		l.revision = uint64(m.state.View().Users().Revision())
	}
}

// identify returns the principal of a request, as the member does that receives it.
func (m *member) identify(l login) state.Principal {
	if !m.state.View().Users().Enabled() {
		return state.Principal{}
	}
	return state.Principal{User: l.user, Revision: l.revision}
}

var (
	userNames = []string{"a", "b", "c"}
	roleNames = []string{"r1", "r2", "r3", "guest"}
)

// randomLogin returns the login of a random client.
func (w *world) randomLogin() login {
	switch r := w.managing; r.IntN(8) {
	case 0:
		return login{}
	case 1:
		return certificate("a")
	case 2, 3:
		return login{user: "root"}
	default:
		return login{user: userNames[r.IntN(len(userNames))]}
	}
}

// manageUsers changes users, roles and permissions after random pauses.
func (w *world) manageUsers() {
	r := w.managing
	w.after(time.Duration(r.ExpFloat64()*float64(500*time.Millisecond)), func() {
		if w.now >= w.traffic {
			return
		}
		if m := w.serving()[r.IntN(len(w.serving()))]; m.up && !m.paused && m.state.View().Index > 0 {
			c := &client{w: w, id: 1002, login: certificate("root")}
			if r.IntN(10) == 0 {
				c.login = certificate("b")
			}
			o := w.newOp(c, opAuth, m)
			o.request = w.authRequest()
			o.principal = m.identify(c.login)
			o.pending = m.step.Propose(o.encode())
			m.watch(o)
		}
		w.manageUsers()
	})
}

// authRequest returns a random change. If authentication is disabled, the change often
// enables it.
func (w *world) authRequest() *commandpb.AuthRequest {
	r, now := w.managing, w.oracle.model.accounts
	q := &commandpb.AuthRequest{}
	add := func(c commandpb.AuthChange_Op, user, role string) *commandpb.AuthChange {
		one := &commandpb.AuthChange{Op: c, User: user, Role: role}
		q.Changes = append(q.Changes, one)
		return one
	}
	if !now.enabled && r.IntN(2) == 0 {
		if _, ok := now.users["root"]; !ok {
			add(commandpb.AuthChange_ADD_USER, "root", "")
		}
		add(commandpb.AuthChange_GRANT_ROLE, "root", "root")
		add(commandpb.AuthChange_ENABLE, "", "")
		return q
	}
	user, role := userNames[r.IntN(len(userNames))], roleNames[r.IntN(len(roleNames))]
	if r.IntN(20) == 0 {
		user = "root"
	}
	_, hasUser := now.users[user]
	of, hasRole := now.roles[role]
	switch n := r.IntN(40); {
	case !hasUser && n < 30:
		add(commandpb.AuthChange_ADD_USER, user, "")
		if hasRole {
			add(commandpb.AuthChange_GRANT_ROLE, user, role)
		}
	case !hasRole && n < 35:
		add(commandpb.AuthChange_ADD_ROLE, "", role).Guest = r.IntN(4) > 0
	case n == 0:
		add(commandpb.AuthChange_DISABLE, "", "")
	case n == 1:
		add(commandpb.AuthChange_ENABLE, "", "")
	case n < 4:
		add(commandpb.AuthChange_DELETE_USER, user, "")
	case n < 6:
		add(commandpb.AuthChange_DELETE_ROLE, "", role)
	case n < 9:
		add(commandpb.AuthChange_CHANGE_PASSWORD, user, "")
	case n < 16:
		add(commandpb.AuthChange_GRANT_ROLE, user, role)
	case n < 20:
		add(commandpb.AuthChange_REVOKE_ROLE, user, role)
	case n < 25 && len(of.permissions) > 0:
		p := of.permissions[r.IntN(len(of.permissions))]
		c := add(commandpb.AuthChange_REVOKE, "", role)
		c.Key, c.RangeEnd = []byte(p.key), []byte(p.end)
	default:
		c := add(commandpb.AuthChange_GRANT, "", role)
		c.Right = int32(r.IntN(3))
		c.Key = fmt.Appendf(nil, "k%02d", r.IntN(w.keys))
		switch r.IntN(5) {
		case 0:
			if c.RangeEnd = fmt.Appendf(nil, "k%02d", r.IntN(w.keys)); string(c.RangeEnd) <= string(c.Key) {
				c.RangeEnd = []byte{0}
			}
		case 1:
			c.Key, c.RangeEnd = []byte("k"), []byte("l")
		case 2:
			c.Key, c.RangeEnd = []byte("/"), []byte("0")
		case 3:
			c.Key, c.RangeEnd = []byte{0}, []byte{0}
		}
	}
	return q
}

// observeRefusal counts what happened to a committed operation.
func (o *oracle) observeRefusal(x *op) {
	switch refusal := o.model.refusal; refusal {
	case fault.PermissionRefused, fault.UserEmpty, fault.AuthOldRevision, fault.UserNotFound:
		o.w.mark("refused: " + strings.TrimPrefix(refusal.Text, "etcdserver: "))
		if x.permitted {
			o.w.mark("right lost before the command was applied")
		}
	case nil:
		if x.principal.User != "" && x.principal.User != "root" {
			o.w.mark("request of a user permitted")
		}
	}
}
