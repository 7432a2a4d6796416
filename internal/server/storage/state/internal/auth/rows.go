package auth

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/ordered"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Rows are
//
//	Auth 0          settings: version 1 | enabled 1 | revision 8 | disabled 8 | keys
//	Auth 1 name     user: credential 8 | authpb.User without its name
//	Auth 2 name     role: flags 1 | authpb.Role without its name
//	Auth 3 kind 0 name   record: its value
//
// where a key is id 8 | created 8 | length 1 | secret, and numbers are big endian.
var settingsKey = []byte{table.Auth, 0}

func userKey(name string) []byte { return append([]byte{table.Auth, 1}, name...) }
func roleKey(name string) []byte { return append([]byte{table.Auth, 2}, name...) }

const (
	settingsVersion = 1
	guestFlag       = 1
)

func (s *Set) settings() []byte {
	enabled := byte(0)
	if s.enabled {
		enabled = 1
	}
	b := []byte{settingsVersion, enabled}
	b = binary.BigEndian.AppendUint64(b, uint64(s.revision))
	b = binary.BigEndian.AppendUint64(b, uint64(s.disabled))
	for _, k := range s.keys {
		b = binary.BigEndian.AppendUint64(b, k.ID)
		b = binary.BigEndian.AppendUint64(b, uint64(k.Created))
		b = append(b, byte(len(k.Secret)))
		b = append(b, k.Secret...)
	}
	return s.appendKeyFlags(b)
}

func (s *Set) parseSettings(b []byte) error {
	if len(b) < 18 || b[0] != settingsVersion {
		return errors.New("auth: settings of an unknown version")
	}
	s.enabled = b[1] == 1
	s.revision = Revision(binary.BigEndian.Uint64(b[2:]))
	s.disabled = Revision(binary.BigEndian.Uint64(b[10:]))
	for b = b[18:]; len(b) > 0; {
		if len(b) < 17 || len(b) < 17+int(b[16]) {
			return errors.New("auth: damaged token key")
		}
		end := 17 + int(b[16])
		s.keys = append(s.keys, TokenKey{
			ID: binary.BigEndian.Uint64(b), Created: int64(binary.BigEndian.Uint64(b[8:])), Secret: string(b[17:end]),
		})
		b = b[end:]
	}
	return nil
}

// Message returns the user as etcd stores it.
func (u User) Message() *authpb.User {
	return &authpb.User{
		Name: []byte(u.Name), Password: []byte(u.PasswordHash), Roles: u.Roles,
		Options: &authpb.UserAddOptions{NoPassword: u.NoPassword},
	}
}

func (u User) encode() []byte {
	m := u.Message()
	m.Name = nil
	return appendMessage(binary.BigEndian.AppendUint64(nil, uint64(u.Credential)), m)
}

// Message returns the role as etcd stores it.
func (r Role) Message() *authpb.Role {
	m := &authpb.Role{Name: []byte(r.Name)}
	for _, p := range r.Permissions {
		m.KeyPermission = append(m.KeyPermission, p.Message())
	}
	return m
}

// Message returns the permission as etcd stores it.
func (p Permission) Message() *authpb.Permission {
	key, end := p.Range.Bounds()
	if p.WithEnd {
		end = []byte(p.Range.To)
	}
	return &authpb.Permission{PermType: authpb.Permission_Type(p.Right - 1), Key: key, RangeEnd: end}
}

// RightOf returns the right of a permission in etcd's API, or false if it has none.
func RightOf(t authpb.Permission_Type) (Right, bool) {
	return Right(t) + 1, t >= authpb.Permission_READ && t <= authpb.Permission_READWRITE
}

func (r Role) encode() []byte {
	m := r.Message()
	m.Name = nil
	flags := byte(0)
	if r.Guest {
		flags = guestFlag
	}
	return appendMessage([]byte{flags}, m)
}

func appendMessage(b []byte, m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(b, m)
	if err != nil {
		panic(fmt.Sprintf("auth: encode: %v", err)) // strings were checked when they were decoded
	}
	return b
}

// UserOf returns a user as etcd stores it. Its credential is the first revision.
func UserOf(m *authpb.User) User {
	return User{
		Name: string(m.Name), PasswordHash: string(m.Password), NoPassword: m.Options.GetNoPassword(),
		Roles: slices.Compact(slices.Sorted(slices.Values(m.Roles))), Credential: 1,
	}
}

// RoleOf returns a role as etcd stores it. It leaves out permissions that permit nothing.
func RoleOf(m *authpb.Role) Role {
	r := Role{Name: string(m.Name)}
	for _, p := range m.KeyPermission {
		of, valid := permissionRange(p.Key, p.RangeEnd)
		right, known := RightOf(p.PermType)
		if !valid || !known {
			continue
		}
		i, has := r.find(of)
		if has {
			r.Permissions[i].Right |= right
		} else {
			r.Permissions = slices.Insert(r.Permissions, i, Permission{Range: of, Right: right})
		}
	}
	return r
}

// Replace returns a Set with the users and roles of another store. It keeps the keys that sign
// tokens, and the records. The tokens of a user end if its password has changed.
func (s *Set) Replace(enabled bool, revision Revision, users []User, roles []Role) (*Set, error) {
	s = s.orEmpty()
	slices.SortFunc(users, User.Compare)
	slices.SortFunc(roles, Role.Compare)
	for i, u := range users {
		if u.Name == "" || (i > 0 && u.Name == users[i-1].Name) {
			return nil, fmt.Errorf("auth: user %q has no name or exists twice", u.Name)
		}
		if old, ok := s.User(u.Name); ok {
			users[i].Credential = old.Credential
			if old.PasswordHash != u.PasswordHash {
				users[i].Credential = revision
			}
		}
	}
	for i, r := range roles {
		if r.Name == "" || (i > 0 && r.Name == roles[i-1].Name) {
			return nil, fmt.Errorf("auth: role %q has no name or exists twice", r.Name)
		}
	}
	next := &Set{
		enabled: enabled, revision: max(1, revision), disabled: s.disabled, keys: s.keys,
		users: ordered.Build(users), roles: ordered.Build(roles), records: s.records, recordBytes: s.recordBytes,
	}
	if s.enabled && !enabled {
		next.disabled = next.revision
	}
	if root, _ := next.User(Root); enabled && !root.Has(Root) {
		return nil, errors.New("auth: authentication is enabled, but there is no user root with the role root") // U2
	}
	return next, nil
}

// Write writes all users and roles, and deletes the rows of those that exist only in before.
func (s *Set) Write(rows Rows, before *Set) {
	for _, u := range before.Users() {
		if _, ok := s.User(u.Name); !ok {
			rows.Delete(userKey(u.Name))
		}
	}
	for _, r := range before.Roles() {
		if _, ok := s.Role(r.Name); !ok {
			rows.Delete(roleKey(r.Name))
		}
	}
	for _, u := range s.Users() {
		rows.Set(userKey(u.Name), u.encode())
	}
	for _, r := range s.Roles() {
		rows.Set(roleKey(r.Name), r.encode())
	}
	rows.Set(settingsKey, s.settings())
}

// Load reads the users and roles from a table.
func Load(r table.Reader) (*Set, error) {
	s := &Set{revision: 1}
	var users []User
	var roles []Role
	var records []Record
	var failed error
	err := r.Scan([]byte{table.Auth}, []byte{table.Auth + 1}, func(key, value []byte) bool {
		switch {
		case len(key) == 2 && key[1] == 0:
			failed = s.parseFlaggedSettings(value)
		case len(key) > 2 && key[1] == 1 && len(value) >= 8:
			var m authpb.User
			failed = proto.Unmarshal(value[8:], &m)
			users = append(users, User{
				Name: string(key[2:]), PasswordHash: string(m.Password), NoPassword: m.Options.GetNoPassword(),
				Roles: m.Roles, Credential: Revision(binary.BigEndian.Uint64(value)),
			})
		case len(key) > 2 && key[1] == 2 && len(value) >= 1:
			var m authpb.Role
			failed = proto.Unmarshal(value[1:], &m)
			role := Role{Name: string(key[2:]), Guest: value[0]&guestFlag != 0}
			for _, p := range m.KeyPermission {
				of, _ := permissionRange(p.Key, p.RangeEnd)
				right, _ := RightOf(p.PermType)
				role.Permissions = append(role.Permissions, Permission{Range: of, Right: right, WithEnd: HasKeyEnd(p.Key, p.RangeEnd)})
			}
			roles = append(roles, role)
		case len(key) > 2 && key[1] == 3:
			record := Record{Value: string(value)}
			record.Kind, record.Name, _ = strings.Cut(string(key[2:]), "\x00")
			records, s.recordBytes = append(records, record), s.recordBytes+record.size()
		default:
			failed = errors.New("unknown row")
		}
		if failed != nil {
			failed = fmt.Errorf("auth: read %x: %w", key, failed)
		}
		return failed == nil
	})
	if err == nil {
		err = failed
	}
	s.users, s.roles, s.records = ordered.Build(users), ordered.Build(roles), ordered.Build(records)
	return s, err
}
