// Package auth stores users, roles, their permissions and administrative records, and
// computes what a user may do. It hashes no passwords and has no clock: package api does
// both before a change enters the log.
//
// U1: a Set is immutable; a change returns another one that shares most of it.
// U2: while authentication is enabled, there is a user root with the role root.
// U3: a credential is valid only if it was issued after the last change of the
// user's password, and after authentication was last disabled.
package auth

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/ordered"
)

// Root is the name of the user that has to exist, and of the role that may do
// everything.
const Root = "root"

// Guest is the name of the role that requests of the v2 API without credentials have.
const Guest = "guest"

// These roles exist without being created, as Root does. They permit requests, not
// keys.
const (
	Backup   = "system:backup"   // read everything: snapshots and hashes
	Monitor  = "system:monitor"  // status, alarms, members, hashes
	Maintain = "system:maintain" // defragment, compact, move the leader, disarm alarms
)

// BuiltIn reports whether a role exists without being created.
func BuiltIn(role string) bool {
	return role == Root || role == Backup || role == Monitor || role == Maintain
}

// Revision counts the changes of users, roles and records.
type Revision uint64

// User is a user without its permissions.
type User struct {
	Name         string
	PasswordHash string // bcrypt hash; if empty, the user cannot log in with a password
	NoPassword   bool   // it can use client certificates only
	Roles        []string

	// Credential is the revision at which the user was created or its password was
	// changed last (U3).
	Credential Revision
}

// Compare orders users by name.
func (u User) Compare(v User) int { return strings.Compare(u.Name, v.Name) }

// Has reports whether the user has a role.
func (u User) Has(role string) bool {
	_, has := slices.BinarySearch(u.Roles, role)
	return has
}

// Role is a list of permissions, sorted by range.
type Role struct {
	Name        string
	Permissions []Permission

	// Guest is set if the role was created through the v2 API. Requests without
	// credentials have the rights of a role named guest only if it is set.
	Guest bool
}

// Compare orders roles by name.
func (r Role) Compare(s Role) int { return strings.Compare(r.Name, s.Name) }

// Permission grants read or write access to a range of keys.
type Permission struct {
	Range Range
	Right Right

	// WithEnd is set if the range of a single key was granted with its end. Such a
	// permission is shown as it was granted; it permits the same.
	WithEnd bool
}

// Right is a set of Read and Write.
type Right uint8

const (
	Read      Right = 1
	Write     Right = 2
	ReadWrite       = Read | Write
)

// TokenKey signs the tokens of logins. The newest one signs, and all of them verify.
type TokenKey struct {
	ID      uint64 // one more than that of the key before
	Secret  string
	Created int64 // seconds since 1970
	Public  bool  // Secret is the public key of a member; see publickeys.go
	Retired bool  // it must not sign any more
}

// tokenKeysMax is the number of shared token keys that are valid at a time: the current one and its two predecessors.
const tokenKeysMax = 3

// Set holds the users and roles of a cluster. The nil Set is empty and disabled.
type Set struct {
	enabled  bool
	revision Revision // at least 1
	disabled Revision // revision at which authentication was last disabled
	keys     []TokenKey
	users    *ordered.Set[User]
	roles    *ordered.Set[Role]

	records     *ordered.Set[Record]
	recordBytes int // the sum of their sizes

	rights sync.Map // cache of *Rights by user name, filled on first use; also holds the guest's
}

var empty = &Set{revision: 1}

func (s *Set) orEmpty() *Set {
	if s == nil {
		return empty
	}
	return s
}

// Enabled reports whether requests need credentials.
func (s *Set) Enabled() bool { return s != nil && s.enabled }

// Revision returns the auth revision, which starts at 1 and increases with each change.
func (s *Set) Revision() Revision { return s.orEmpty().revision }

// TokenKeys returns the keys that verify tokens, the newest first.
func (s *Set) TokenKeys() []TokenKey { return s.orEmpty().keys }

// User returns a user by name.
func (s *Set) User(name string) (User, bool) { return s.orEmpty().users.Find(User{Name: name}) }

// Role returns a role by name. Built-in roles are not found unless they were created.
func (s *Set) Role(name string) (Role, bool) { return s.orEmpty().roles.Find(Role{Name: name}) }

// Users returns all users, sorted by name.
func (s *Set) Users() []User { return all(s.orEmpty().users) }

// Roles returns all roles, sorted by name.
func (s *Set) Roles() []Role { return all(s.orEmpty().roles) }

func all[T ordered.Element[T]](s *ordered.Set[T]) []T {
	items := make([]T, 0, s.Len())
	s.Each(func(item T) bool {
		items = append(items, item)
		return true
	})
	return items
}

// Change is a change of users and roles. If one of its methods returns a fault, the
// caller discards the whole Change.
type Change struct {
	set  *Set
	next Revision // revision that the set gets if anything changes
	rows []row    // rows that Done will write
}

type row struct{ key, value []byte } // a nil value deletes

// Rows receives the changes of stored rows.
type Rows interface {
	Set(key, value []byte)
	Delete(key []byte)
}

// Begin starts a change. However much it changes, it is one revision.
func (s *Set) Begin() *Change {
	s = s.orEmpty()
	return &Change{next: s.revision + 1, set: &Set{
		enabled: s.enabled, revision: s.revision, disabled: s.disabled, keys: s.keys, users: s.users, roles: s.roles,
		records: s.records, recordBytes: s.recordBytes,
	}}
}

// Done writes the changed rows and returns the changed Set.
func (c *Change) Done(rows Rows) *Set {
	for _, r := range append(c.rows, row{settingsKey, c.set.settings()}) {
		if r.value == nil {
			rows.Delete(r.key)
		} else {
			rows.Set(r.key, r.value)
		}
	}
	return c.set
}

// Enable enables authentication, which is not a new revision.
func (c *Change) Enable() *fault.Fault {
	root, ok := c.set.User(Root)
	switch {
	case !ok:
		return fault.RootUserNotExist
	case !slices.Contains(root.Roles, Root):
		return fault.RootRoleNotExist
	}
	c.set.enabled = true
	return nil
}

// Disable disables authentication and makes all credentials invalid.
func (c *Change) Disable() {
	if c.set.enabled {
		c.set.enabled, c.set.revision, c.set.disabled = false, c.next, c.next
	}
}

// AddTokenKey adds a key that signs tokens from now on, which is not a new revision.
func (c *Change) AddTokenKey(secret string, created int64) {
	key := TokenKey{ID: 1, Secret: secret, Created: created}
	if len(c.set.keys) > 0 {
		key.ID += c.set.keys[0].ID
	}
	c.set.keys = slices.Concat([]TokenKey{key}, c.set.keys[:min(len(c.set.keys), tokenKeysMax-1)])
}

// AddUser creates a user. Its credential number is set here.
func (c *Change) AddUser(u User) *fault.Fault {
	if u.Name == "" {
		return fault.UserEmpty
	}
	if _, ok := c.set.User(u.Name); ok {
		return fault.UserExists
	}
	u.Credential = c.next
	c.putUser(u)
	return nil
}

// DeleteUser removes a user.
func (c *Change) DeleteUser(name string) *fault.Fault {
	if c.set.enabled && name == Root {
		return fault.InvalidAuthMgmt
	}
	u, ok := c.set.User(name)
	if !ok {
		return fault.UserNotFound
	}
	c.set.users, c.set.revision = c.set.users.Without(u), c.next
	c.rows = append(c.rows, row{userKey(name), nil})
	return nil
}

// ChangePassword replaces the hash of a user's password.
func (c *Change) ChangePassword(name, hash string) *fault.Fault {
	u, ok := c.set.User(name)
	if !ok {
		return fault.UserNotFound
	}
	u.Credential = c.next
	if !u.NoPassword {
		u.PasswordHash = hash
	}
	c.putUser(u)
	return nil
}

// GrantRole gives a user a role. To grant it again changes nothing.
func (c *Change) GrantRole(name, role string) *fault.Fault {
	u, ok := c.set.User(name)
	if !ok {
		return fault.UserNotFound
	}
	if _, ok := c.set.Role(role); !ok && !BuiltIn(role) {
		return fault.RoleNotFound
	}
	if i, has := slices.BinarySearch(u.Roles, role); !has {
		u.Roles = slices.Insert(slices.Clone(u.Roles), i, role)
		c.putUser(u)
	}
	return nil
}

// RevokeRole takes a role from a user.
func (c *Change) RevokeRole(name, role string) *fault.Fault {
	if c.set.enabled && name == Root && role == Root {
		return fault.InvalidAuthMgmt
	}
	u, ok := c.set.User(name)
	if !ok {
		return fault.UserNotFound
	}
	if !u.Has(role) {
		return fault.RoleNotGranted
	}
	c.removeRole(u, role)
	return nil
}

func (c *Change) removeRole(u User, role string) {
	u.Roles = slices.DeleteFunc(slices.Clone(u.Roles), func(r string) bool { return r == role })
	c.putUser(u)
}

// SetRoles gives a user exactly these roles. Unlike GrantRole it accepts roles that
// do not exist, as the v2 API does; they permit nothing until they are created.
func (c *Change) SetRoles(name string, roles []string) *fault.Fault {
	u, ok := c.set.User(name)
	if !ok {
		return fault.UserNotFound
	}
	if c.set.enabled && name == Root && !slices.Contains(roles, Root) {
		return fault.InvalidAuthMgmt
	}
	u.Roles = slices.Compact(slices.Sorted(slices.Values(roles)))
	c.putUser(u)
	return nil
}

// AddRole creates a role.
func (c *Change) AddRole(r Role) *fault.Fault {
	if r.Name == "" {
		return fault.RoleEmpty
	}
	if _, ok := c.set.Role(r.Name); ok {
		return fault.RoleExists
	}
	c.putRole(r)
	return nil
}

// DeleteRole removes a role, also from all users that have it.
func (c *Change) DeleteRole(name string) *fault.Fault {
	if c.set.enabled && name == Root {
		return fault.InvalidAuthMgmt
	}
	r, ok := c.set.Role(name)
	if !ok {
		return fault.RoleNotFound
	}
	c.set.roles, c.set.revision = c.set.roles.Without(r), c.next
	c.rows = append(c.rows, row{roleKey(name), nil})
	for _, u := range c.set.Users() {
		if u.Has(name) {
			c.removeRole(u, name)
		}
	}
	return nil
}

// Grant gives a role a permission. It replaces the right of a permission for the
// same range.
func (c *Change) Grant(role string, p Permission) *fault.Fault {
	r, ok := c.set.Role(role)
	if !ok {
		return fault.RoleNotFound
	}
	i, has := r.find(p.Range)
	r.Permissions = slices.Clone(r.Permissions)
	if has {
		r.Permissions[i] = p
	} else {
		r.Permissions = slices.Insert(r.Permissions, i, p)
	}
	c.putRole(r)
	return nil
}

// Revoke takes the permission for exactly this range from a role.
func (c *Change) Revoke(role string, of Range) *fault.Fault {
	r, ok := c.set.Role(role)
	if !ok {
		return fault.RoleNotFound
	}
	i, has := r.find(of)
	if !has {
		return fault.PermissionNotGranted
	}
	r.Permissions = slices.Delete(slices.Clone(r.Permissions), i, i+1)
	c.putRole(r)
	return nil
}

func (r Role) find(of Range) (int, bool) {
	return slices.BinarySearchFunc(r.Permissions, of, func(p Permission, of Range) int {
		return cmp.Or(strings.Compare(p.Range.From, of.From), strings.Compare(p.Range.To, of.To))
	})
}

func (c *Change) putUser(u User) {
	c.set.users, c.set.revision = c.set.users.With(u), c.next
	c.rows = append(c.rows, row{userKey(u.Name), u.encode()})
}

func (c *Change) putRole(r Role) {
	c.set.roles, c.set.revision = c.set.roles.With(r), c.next
	c.rows = append(c.rows, row{roleKey(r.Name), r.encode()})
}
