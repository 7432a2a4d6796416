package auth

import "slices"

// Rights are what a user may do by all its roles together. The nil Rights permit
// nothing.
type Rights struct {
	Root                      bool
	Backup, Monitor, Maintain bool
	Suspended                 bool

	// Since is the revision before which credentials are invalid (U3).
	Since Revision

	read, write cover
}

// Rights returns the rights of a user, or nil if it does not exist.
func (s *Set) Rights(user string) *Rights {
	s = s.orEmpty()
	if r, ok := s.rights.Load(user); ok {
		return r.(*Rights)
	}
	u, ok := s.User(user)
	if !ok {
		return nil
	}
	r := s.rightsOf(u.Roles)
	r.Since, r.Suspended = max(u.Credential, s.disabled), s.Suspended(user)
	s.rights.Store(user, r)
	return r
}

// GuestRights returns the rights of v2 requests without credentials.
func (s *Set) GuestRights() *Rights {
	s = s.orEmpty()
	type noUser struct{}
	if r, ok := s.rights.Load(noUser{}); ok {
		return r.(*Rights)
	}
	var r *Rights
	if role, ok := s.Role(Guest); ok && role.Guest {
		r = s.rightsOf([]string{Guest})
	}
	s.rights.Store(noUser{}, r)
	return r
}

func (s *Set) rightsOf(roles []string) *Rights {
	r := &Rights{
		Root:     slices.Contains(roles, Root),
		Backup:   slices.Contains(roles, Backup),
		Monitor:  slices.Contains(roles, Monitor),
		Maintain: slices.Contains(roles, Maintain),
	}
	var read, write []Range
	for _, name := range roles {
		role, _ := s.Role(name)
		for _, p := range role.Permissions {
			if p.Right&Read != 0 {
				read = append(read, p.Range)
			}
			if p.Right&Write != 0 {
				write = append(write, p.Range)
			}
		}
	}
	r.read, r.write = newCover(read), newCover(write)
	return r
}

// Allow reports whether the rights include reading, writing or both for all keys of
// a range, whether they exist or not.
func (r *Rights) Allow(right Right, of Range) bool {
	if r == nil {
		return false
	}
	return r.Root ||
		((right&Read == 0 || r.read.contains(of)) && (right&Write == 0 || r.write.contains(of)))
}

// AllowKey is Allow for a single key.
func (r *Rights) AllowKey(right Right, key []byte) bool {
	if r == nil {
		return false
	}
	return r.Root ||
		((right&Read == 0 || r.read.containsKey(key)) && (right&Write == 0 || r.write.containsKey(key)))
}

// Readable returns the ranges that the rights permit to read, in order.
func (r *Rights) Readable() []Range {
	switch {
	case r == nil:
		return nil
	case r.Root:
		return []Range{{}}
	}
	return r.read.ranges
}

// Writable returns the ranges that the rights permit to write, in order.
func (r *Rights) Writable() []Range {
	if r == nil || r.Root {
		return r.Readable()
	}
	return r.write.ranges
}
