// Package rights describes the permissions that commands need, and compares them with those of a user.
package rights

import (
	"cmp"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/shell"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/client/grant"
	"github.com/kvorum/kvorum/internal/client/lock"
	"github.com/kvorum/kvorum/internal/client/queue"
	"github.com/kvorum/kvorum/internal/client/services"
)

// A Subject is the keys that one "role grant-permission" covers.
type Subject struct {
	Title  string // such as "service web"
	Ranges []Range

	arguments string // that select it in "role grant-permission"
	guess     bool   // the needed keys are unknown, and these include them
}

// Service returns the subject for the keys of a service.
func Service(name string) Subject {
	key, end := services.Range(name)
	return named("service", name, Range{key, end})
}

// Queue returns the subject for the keys of a queue.
func Queue(name string) Subject { return named("queue", name, PrefixRange(queue.PrefixOf(name))) }

// Lock returns the subject for the keys of a lock or election.
func Lock(name string) Subject {
	entries, clients := lock.Prefixes(name)
	if name == "" { // --lock does not accept it
		return Prefix(entries)
	}
	return named("lock", name, PrefixRange(entries), PrefixRange(clients))
}

func named(kind, name string, ranges ...Range) Subject {
	return Subject{Title: kind + " " + name, Ranges: ranges, arguments: grant.Subject{}.Named("--"+kind, name).Arguments("")}
}

// Key returns the subject for one key.
func Key(key string) Subject { return Keys(RangeOf([]byte(key), nil)) }

// Prefix returns the subject for all keys with a prefix.
func Prefix(prefix string) Subject { return Keys(PrefixRange(prefix)) }

// Keys returns the subject for a range.
func Keys(r Range) Subject {
	s := Subject{Ranges: []Range{r}}
	switch {
	case r.To == "" && r.From <= lowestKey:
		s.Title, s.arguments = "whole store", grant.Prefix("").Arguments("")
	case r.To == r.From+lowestKey:
		s.Title, s.arguments = "key "+r.From, grant.Key(r.From).Arguments("")
	case r.To == "":
		s.Title, s.arguments = "keys from "+r.From, "--from-key "+grant.Key(r.From).Arguments("")
	case r == PrefixRange(r.From):
		s.Title, s.arguments = "prefix "+r.From, grant.Prefix(r.From).Arguments("")
	default:
		s.Title, s.arguments = "keys from "+r.From+" up to "+r.To, grant.Range(r.From, r.To).Arguments("")
	}
	return s
}

// LeaseKeys returns the subject for the keys of a lease, which a user without the permission cannot list.
func LeaseKeys() Subject {
	s := Prefix("")
	s.Title, s.guess = "keys of leases (a prefix that includes them all is enough)", true
	return s
}

// A Need is a permission on a subject, or a built-in role.
type Need struct {
	subject Subject
	write   bool
	role    string
}

// RootName is the name of the user that authentication requires, and of the role that permits everything.
const RootName = "root"

// The built-in roles.
var (
	Root     = Need{role: RootName}
	Backup   = Need{role: "system:backup"}
	Maintain = Need{role: "system:maintain"}
	Monitor  = Need{role: "system:monitor"}
)

// Read returns the need to read a subject.
func Read(s Subject) Need { return Need{subject: s} }

// Write returns the need to read and write a subject.
func Write(s Subject) Need { return Need{subject: s, write: true} }

// ForOps returns the needs of requests, other than transactions.
func ForOps(ops ...clientv3.Op) (needs []Need) {
	for _, op := range ops {
		needs = append(needs, Need{subject: Keys(RangeOf(op.KeyBytes(), op.RangeBytes())), write: !op.IsGet()})
	}
	return needs
}

func (n Need) permission() string {
	if n.write {
		return grant.ReadWrite
	}
	return grant.Read
}

// String continues the sentence "To grant".
func (n Need) String() string {
	switch n.role {
	case "":
	case RootName:
		return "the role root, which permits everything (or repeat the command with --user root)"
	default:
		return "the role " + n.role
	}
	return fmt.Sprintf("%s permission on the %s to one of the user's roles", n.permission(), printer.Escape(n.subject.Title))
}

// Command returns the command line that grants the need to a user, or to its role. If the name of either is empty, a
// placeholder stands for it.
func (n Need) Command(program, user, role string) string {
	if n.role != "" {
		return fmt.Sprintf("%s --user %s user grant-role %s %s", program, RootName, shell.Quote(cmp.Or(user, "USER")), n.role)
	}
	return grant.Command(program, cmp.Or(role, grant.AnyRole), n.permission(), n.subject.arguments)
}
