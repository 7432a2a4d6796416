package rights

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// A Kind is services, queues or locks, which grants and quotas select by name.
type Kind struct {
	flag     string
	roots    []string // each key begins with one of these, followed by the name
	check    func(name string) error
	subject  func(name string) Subject
	prefixes func(name string) []string
}

// The kinds that the flags --service, --queue and --lock select.
var (
	Services = Kind{"service", []string{keyspace.Services}, checkService, Service, keyspace.ServicePrefixes}
	Queues   = Kind{"queue", []string{keyspace.Queues}, checkQueue, Queue, queuePrefixes}
	Locks    = Kind{"lock", []string{"", lock.ClientPrefix}, checkLock, Lock, lockPrefixes}
)

// A Selection is the keys that one flag selects, in the forms for a grant and for quotas.
type Selection struct {
	Subject  Subject
	Prefixes []string
}

// Select validates the value of a flag. With isPrefix, it selects all names that begin with the value.
func (k Kind) Select(name string, isPrefix bool, warnings io.Writer) (Selection, error) {
	err := k.check(name)
	if isPrefix && name != "" && k.check(name+"x") == nil { // unlike a name, a prefix may end with a hyphen
		err = nil
	}
	if stem, ok := strings.CutSuffix(name, "*"); ok {
		advice := fmt.Sprintf("* is not a wildcard; to select names by their prefix, use --%s %s --prefix",
			k.flag, shell.Quote(cmp.Or(stem, "PREFIX")))
		if err != nil {
			return Selection{}, fmt.Errorf("%w. %s", err, advice)
		}
		fmt.Fprintln(warnings, "Warning:", advice)
	}
	if err != nil {
		return Selection{}, err
	}
	if !isPrefix {
		return Selection{k.subject(name), k.prefixes(name)}, nil
	}

	s := Selection{Subject: named(k.flag, name)}
	s.Subject.Title = k.flag + "s with the prefix " + name
	s.Subject.arguments += " --prefix"
	for _, root := range k.roots {
		s.Prefixes = append(s.Prefixes, root+name)
		s.Subject.Ranges = append(s.Subject.Ranges, permission.PrefixRange(root+name))
	}
	return s, nil
}

func checkService(name string) error { return services.CheckName("--service", name) }

func checkQueue(name string) error {
	if err := queue.CheckName(name); err != nil {
		return fmt.Errorf("--queue %q: the %w", name, err)
	}
	return nil
}

func checkLock(name string) error {
	if name == "" {
		return errors.New("--lock is empty")
	}
	return nil
}

func queuePrefixes(name string) []string { return []string{keyspace.QueuePrefix(name)} }

func lockPrefixes(name string) []string {
	entries, clients := lock.Prefixes(name)
	return []string{entries, clients}
}
