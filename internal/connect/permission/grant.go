package permission

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/shell"
)

// This file formats the command that gives a role a missing permission. Errors of the HTTP API and of the
// command-line client contain it.

// The permissions of a role.
const (
	Read      = "read"
	Write     = "write"
	ReadWrite = "readwrite"
)

// AnyRole stands for a role in a command, if it is not known which one should get a permission.
const AnyRole = "ROLE"

// RootName is the name of the user that may grant permissions, and of its role.
const RootName = "root"

// OnlyRole returns the one of a user's roles that is not built in, or "" if there are none or several.
func OnlyRole(roles []string) string {
	own := slices.DeleteFunc(slices.Clone(roles), func(name string) bool {
		return name == RootName || strings.HasPrefix(name, "system:")
	})
	if len(own) != 1 || strings.HasPrefix(own[0], "-") { // such a name would be taken for a flag
		return ""
	}
	return own[0]
}

// GrantCommand returns the command that grants a permission to a role. arguments select the keys; see Subject.Arguments.
func GrantCommand(program, role, permission, arguments string) string {
	return fmt.Sprintf("%s --user %s role grant-permission %s %s %s", program, RootName, shell.Quote(role), permission, arguments)
}

// Grant is a permission on a subject.
type Grant struct {
	Permission string
	Subject    Subject
}

// Subject is a set of keys.
type Subject struct {
	flag, name string // the flag and name that select a service, queue or lock; empty for plain keys
	key, end   string // end is empty for one key or a prefix
	isPrefix   bool
}

// KeySubject returns the subject of one key.
func KeySubject(key string) Subject { return Subject{key: key} }

// PrefixSubject returns the subject of all keys with a prefix.
func PrefixSubject(prefix string) Subject { return Subject{key: prefix, isPrefix: true} }

// RangeSubject returns the subject of the keys from key up to, but excluding, end.
func RangeSubject(key, end string) Subject { return Subject{key: key, end: end} }

// Named returns the subject with a flag and name that select the same keys, such as "--service" and "web".
func (s Subject) Named(flag, name string) Subject {
	s.flag, s.name = flag, name
	return s
}

// Arguments returns the last arguments of the command, quoted for a shell. namespace is that of the proxy through
// which the keys are used, or empty. Permissions must include it, which the flags for names cannot express.
func (s Subject) Arguments(namespace string) string {
	if s.flag != "" && namespace == "" {
		return s.flag + " " + shell.Quote(s.name)
	}
	keys := shell.Quote(namespace + s.key)
	if s.end != "" {
		keys += " " + shell.Quote(namespace+s.end)
	}
	looksLikeFlag := strings.HasPrefix(namespace+s.key, "-")
	switch {
	case s.isPrefix && namespace+s.key == "":
		return keys + " --prefix --all-keys"
	case s.isPrefix && looksLikeFlag:
		return "--prefix -- " + keys
	case s.isPrefix:
		return keys + " --prefix"
	case looksLikeFlag:
		return "-- " + keys
	}
	return keys
}
