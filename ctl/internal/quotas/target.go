package quotas

import (
	"errors"
	"fmt"
	"net/url"

	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/client/queue"
	"github.com/kvorum/kvorum/internal/client/services"
	"github.com/kvorum/kvorum/internal/format/subject"
)

// target holds the flags that say whose quota a command changes, instead of a prefix.
type target struct{ user, queue, service string }

func (t *target) register(fs *pflag.FlagSet, verb string) {
	fs.StringVar(&t.user, "for-user", "", verb+" the quota of this user")
	fs.StringVar(&t.queue, "queue", "", verb+" the quota of this queue")
	fs.StringVar(&t.service, "service", "", verb+" the quota of this service")
}

// requests returns the path of the target's quotas, and a query for each of them. prefixes are the arguments of the
// command.
func (t target) requests(prefixes []string) (path string, queries []url.Values, err error) {
	given := len(prefixes)
	for _, name := range []string{t.user, t.queue, t.service} {
		if name != "" {
			given++
		}
	}
	switch {
	case given != 1 && t.queue == "" && t.service == "":
		return "", nil, errors.New("specify either one prefix or --for-user")
	case given != 1:
		return "", nil, errors.New("specify only one of a prefix, --queue, --service and --for-user")
	case t.user != "":
		return "quotas/user", []url.Values{{"user": {t.user}}}, nil
	case t.queue != "":
		if err := queue.CheckName(t.queue); err != nil {
			return "", nil, fmt.Errorf("--queue %q: the %w", t.queue, err)
		}
		prefixes = []string{subject.QueuePrefix(t.queue)}
	case t.service != "":
		if err := services.CheckName("--service", t.service); err != nil {
			return "", nil, err
		}
		prefixes = subject.ServicePrefixes(t.service)
	}
	for _, prefix := range prefixes {
		queries = append(queries, url.Values{"prefix": {prefix}})
	}
	return "quotas/prefix", queries, nil
}

// titleCell returns text as a further cell of the table of prefixes, if that contains a queue or a service.
func (l list) titleCell(text string) string {
	for _, q := range l.Prefixes {
		if subject.Title(q.Name()) != "" {
			return "\t" + text
		}
	}
	return ""
}
