// Package rights describes the permissions that commands need, and compares them with those of a user.
package rights

import (
	"cmp"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// A Subject is the keys that one "role grant-permission" covers.
type Subject struct {
	Title  string // such as "service web"
	Ranges []permission.Range

	arguments string // the arguments that select the subject in "role grant-permission"
	guess     bool   // the needed keys are unknown; Ranges is a superset
}

// Service returns the subject for the keys of a service.
func Service(name string) Subject {
	key, end := services.Range(name)
	return named("service", name, permission.Range{From: key, To: end})
}

// Queue returns the subject for the keys of a queue.
func Queue(name string) Subject {
	return named("queue", name, permission.PrefixRange(queue.PrefixOf(name)))
}

// Lock returns the subject for the keys of a lock or election.
func Lock(name string) Subject {
	entries, clients := lock.Prefixes(name)
	if name == "" { // --lock does not accept it
		return Prefix(entries)
	}
	return named("lock", name, permission.PrefixRange(entries), permission.PrefixRange(clients))
}

// Reports returns the subject for the reports of the machines that follow a folder, or one below it.
func Reports(folder string) Subject {
	return Subject{
		Title: "reports of " + cmp.Or(folder, "all folders"), Ranges: []permission.Range{permission.PrefixRange(machines.Root + folder)},
		arguments: machines.Subject(folder).Arguments(""),
	}
}

// Releases returns the subject for the releases of a folder, and of those below it.
func Releases(folder string) Subject {
	return Subject{
		Title: "releases of " + folder, Ranges: []permission.Range{permission.PrefixRange(release.Root + folder)},
		arguments: release.Subject(folder).Arguments(""),
	}
}

// SomeReports returns the subject for the reports of a folder that the command does not know.
func SomeReports() Subject {
	s := Reports("")
	s.Title, s.arguments = "reports of a FOLDER that the user may read", "--reports FOLDER"
	return s
}

func named(kind, name string, ranges ...permission.Range) Subject {
	return Subject{Title: kind + " " + name, Ranges: ranges, arguments: permission.Subject{}.Named("--"+kind, name).Arguments("")}
}

// Key returns the subject for one key.
func Key(key string) Subject { return Keys(permission.RangeOf([]byte(key), nil)) }

// Prefix returns the subject for all keys with a prefix.
func Prefix(prefix string) Subject { return Keys(permission.PrefixRange(prefix)) }

// Keys returns the subject for a range.
func Keys(r permission.Range) Subject {
	s := Subject{Ranges: []permission.Range{r}}
	switch {
	case r.To == "" && r.From <= permission.LowestKey:
		s.Title, s.arguments = "whole store", permission.PrefixSubject("").Arguments("")
	case r.To == r.From+permission.LowestKey:
		s.Title, s.arguments = "key "+r.From, permission.KeySubject(r.From).Arguments("")
	case r.To == "":
		s.Title, s.arguments = "keys from "+r.From, "--from-key "+permission.KeySubject(r.From).Arguments("")
	case r == permission.PrefixRange(r.From):
		s.Title, s.arguments = "prefix "+r.From, permission.PrefixSubject(r.From).Arguments("")
	default:
		s.Title, s.arguments = "keys from "+r.From+" up to "+r.To, permission.RangeSubject(r.From, r.To).Arguments("")
	}
	return s
}

// LeaseKeys returns the subject for the keys of a lease, which a user without the permission cannot list.
func LeaseKeys() Subject {
	s := Prefix("")
	s.Title, s.guess = "keys of the lease", true
	return s
}

// AllLeases is the need to list the leases of all users.
var AllLeases = Need{subject: LeaseKeys(), listing: true}

// A Need is a permission on a subject, or a built-in role.
type Need struct {
	subject Subject
	write   bool
	role    string
	listing bool // only the server that lists the subject needs to read all of it
}

// RootName is the name of the user that authentication requires, and of the role that permits everything.
const RootName = permission.RootName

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

// List returns the need to list the items of a subject, such as all queues.
func List(s Subject) Need { return Need{subject: s, listing: true} }

// ForOps returns the needs of requests, other than transactions.
func ForOps(ops ...clientv3.Op) (needs []Need) {
	for _, op := range ops {
		needs = append(needs, Need{subject: Keys(permission.RangeOf(op.KeyBytes(), op.RangeBytes())), write: !op.IsGet()})
	}
	return needs
}

func (n Need) permission() string {
	if n.write {
		return permission.ReadWrite
	}
	return permission.Read
}

// Advice says how a user gets what it needs, usually with a command line that begins with program. If the name of the
// user or of its role is empty, a placeholder stands for it.
//
// It contains no command that would grant far more than the user has asked for: the role root, or the items of other
// teams.
func (n Need) Advice(program, user, role string) string {
	title := printer.Escape(n.subject.Title)
	switch {
	case n.role == RootName:
		return "This command requires the role root: ask an administrator, or repeat it with --user root."
	case n.subject.guess && n.listing:
		return "Listing leases requires read permission on the keys of all of them: ask an administrator. " +
			"To see the leases of your own keys:\n  " + program + " get --prefix PREFIX -w fields --hex"
	case n.subject.guess:
		return fmt.Sprintf("This command requires %s permission on all %s. An administrator can list them with "+
			"\"%s lease timetolive --keys ID\", and grant only those.", n.permission(), title, program)
	case n.listing:
		return "Only a server with the HTTP API can list the items that this user may read. If the server is a proxy, " +
			"the proxy's own user needs read permission on the " + title + "."
	case n.role != "":
		return fmt.Sprintf("To grant the role %s:\n  %s --user %s user grant-role %s %s",
			n.role, program, RootName, shell.Quote(cmp.Or(user, "USER")), n.role)
	}
	placeholder := ""
	if role == "" {
		placeholder = ", which takes the place of " + permission.AnyRole
	}
	return fmt.Sprintf("To grant %s permission on the %s to one of the user's roles%s:\n  %s",
		n.permission(), title, placeholder, n.Command(program, role))
}

// Command returns the command line that grants a need of Read or Write to a role, or to a placeholder if role is empty.
func (n Need) Command(program, role string) string {
	return permission.GrantCommand(program, cmp.Or(role, permission.AnyRole), n.permission(), n.subject.arguments)
}

// Describe describes a range for people.
func Describe(r permission.Range) string {
	switch {
	case r.To == r.From+permission.LowestKey:
		return printer.Excerpt([]byte(r.From))
	case r.To == "" && r.From <= permission.LowestKey:
		return "all keys"
	case r.To == "":
		return "from " + printer.Excerpt([]byte(r.From)) + " on"
	}
	return fmt.Sprintf("[%s, %s)", printer.Excerpt([]byte(r.From)), printer.Excerpt([]byte(r.To)))
}
