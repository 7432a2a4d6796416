package quotas

import (
	"errors"
	"io"
	"net/url"

	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli/rights"
)

// target holds the flags that say whose quota a command changes, instead of a prefix.
type target struct {
	user, queue, service, lock string
	isPrefix                   bool // queue, service or lock is the beginning of names
}

func (t *target) register(fs *pflag.FlagSet, verb string) {
	fs.StringVar(&t.user, "for-user", "", verb+" the quota of this user")
	fs.StringVar(&t.queue, "queue", "", verb+" the quota of this queue")
	fs.StringVar(&t.service, "service", "", verb+" the quota of this service")
	fs.StringVar(&t.lock, "lock", "", verb+" the quota of this lock or election")
	fs.BoolVar(&t.isPrefix, "prefix", false, "all queues, services or locks whose names begin with the given one")
}

// requests returns the path of the target's quotas, and a query for each of them. prefixes are the arguments of the
// command.
func (t target) requests(prefixes []string, warnings io.Writer) (path string, queries []url.Values, err error) {
	given := len(prefixes)
	for _, name := range []string{t.user, t.queue, t.service, t.lock} {
		if name != "" {
			given++
		}
	}
	var selected rights.Selection
	switch {
	case given != 1 && t.queue+t.service+t.lock == "":
		return "", nil, errors.New("specify either one prefix or --for-user")
	case given != 1:
		return "", nil, errors.New("specify only one of a prefix, --queue, --service, --lock and --for-user")
	case t.user != "" && t.isPrefix:
		return "", nil, errors.New("--prefix cannot be combined with --for-user")
	case t.user != "":
		return "quotas/user", []url.Values{{"user": {t.user}}}, nil
	case t.queue != "":
		selected, err = rights.Queues.Select(t.queue, t.isPrefix, warnings)
	case t.service != "":
		selected, err = rights.Services.Select(t.service, t.isPrefix, warnings)
	case t.lock != "":
		selected, err = rights.Locks.Select(t.lock, t.isPrefix, warnings)
	default:
		selected.Prefixes = prefixes
	}
	for _, prefix := range selected.Prefixes {
		queries = append(queries, url.Values{"prefix": {prefix}})
	}
	return "quotas/prefix", queries, err
}
