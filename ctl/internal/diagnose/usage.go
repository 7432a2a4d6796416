package diagnose

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/rules/health"
)

// Limits from which the usage of a client or a prefix is a finding.
const (
	waitingMin = 1      // calls that waited for their turn, on average over a minute
	heldMin    = 10_000 // leases or watchers of a client without a quota
	storeFull  = 0.8    // of the store's quota
	storeShare = 0.3    // of the store, for one prefix
	prefixFull = 0.9    // of the prefix's quota
)

// usageTimeout is the time limit for each endpoint. A member that works responds within a second.
const usageTimeout = 3 * time.Second

// usageFindings returns the findings that name users and prefixes. There are none if the member has an older
// version, or if the user of the command lacks the role system:monitor.
func usageFindings(ctx context.Context, s *cli.Session) []finding {
	top, err := apiclient.Getter(func(path string, query url.Values, into any) (json.RawMessage, error) {
		return s.Request(ctx, apiclient.Request{Path: path, Query: query, Timeout: usageTimeout}, into)
	}).Top(60, topRowsMax)
	if err != nil {
		return nil
	}
	return judgeUsage(top)
}

func judgeUsage(top apiclient.Top) (all []finding) {
	for _, p := range top.Prefixes {
		if p.Name() != "" {
			all = append(all, aboutPrefix(top, p)...)
		}
	}
	for _, c := range top.Clients {
		if c.ClientName != (apiclient.ClientName{}) && !c.Suspended {
			all = append(all, aboutClient(c)...)
		}
	}
	return all
}

func aboutClient(c apiclient.TopClient) (all []finding) {
	add := func(id, title, text, remedy string, commands []string) {
		if c.User == "" {
			remedy, commands = "Find the program at that address. Only users can be limited or suspended.", nil
		}
		all = append(all, finding{
			id, health.Hint, title, text + " " + remedy, append([]string{"kvorum top --by user"}, commands...),
		})
	}
	who := describeClient(c.ClientName)
	if c.Waiting >= waitingMin {
		remedy := "If it delays other clients, reduce its load, or suspend it."
		commands := commandFor("kvorum user suspend", c.User, "")
		if c.User == "root" {
			remedy, commands = "Give each application its own user, which can be suspended.", nil
		}
		add("client-throttled", "Requests of "+who+" are being throttled",
			fmt.Sprintf("In the last minute it made %s calls per second, sent %s/s and received %s/s. "+
				"On average, %.0f of its calls were waiting for their turn.",
				showRate(c.Calls), showBytes(c.Received), showBytes(c.Sent), c.Waiting), remedy, commands)
	}
	for _, held := range []struct {
		what     string
		n, limit int64
	}{{"leases", c.Leases, c.LeasesMax}, {"watchers", c.Watchers, c.WatchersMax}} {
		if held.n >= heldMin && held.limit == 0 {
			add("client-many-"+held.what, fmt.Sprintf("There are %d %s of %s", held.n, held.what, who),
				"Each one uses memory. If the number keeps growing, the application leaks them.", "A quota stops that.",
				commandFor("kvorum quota set --for-user", c.User, fmt.Sprintf(" --%s %d", held.what, 2*held.n)))
		}
	}
	return all
}

func aboutPrefix(top apiclient.Top, p apiclient.TopPrefix) []finding {
	name := p.Name()
	text := fmt.Sprintf("It holds %s and %s, of which %s is history.",
		printer.Plural(int(p.Keys), "key", "keys"), showBytes(p.Bytes), showBytes(p.HistoryBytes))
	if p.Sender != (apiclient.ClientName{}) {
		text += " Most of its recent traffic came from " + describeClient(p.Sender) + "."
	}
	var raise string
	if reaches(p.Bytes, p.BytesMax, prefixFull) {
		bytes := 2 * max(p.Bytes, p.BytesMax)
		if top.BytesMax > p.BytesMax {
			bytes = min(bytes, top.BytesMax) // the store holds no more
		}
		raise += " --bytes " + roundBytes(bytes)
	}
	if reaches(p.Keys, p.KeysMax, prefixFull) {
		raise += fmt.Sprint(" --keys ", 2*max(p.Keys, p.KeysMax))
	}
	if raise != "" {
		return []finding{{
			"prefix-quota-almost-used", health.Soon, "The quota of " + showName(name) + " is almost or fully used",
			text + " At the quota, its writes are rejected. Delete keys and compact the history, or raise the quota.",
			append([]string{"kvorum quota list"}, commandFor("kvorum quota set", name, raise)...),
		}}
	}
	if !reaches(top.Bytes, top.BytesMax, storeFull) || !reaches(p.Bytes, top.Bytes, storeShare) {
		return nil
	}
	commands := []string{"kvorum top --by prefix --sort size"}
	overlaps := slices.ContainsFunc(top.Prefixes, func(other apiclient.TopPrefix) bool {
		return other.BytesMax+other.KeysMax > 0 && other.Name() != name && strings.HasPrefix(other.Name(), name)
	})
	if !overlaps && (p.BytesMax == 0 || p.BytesMax > top.BytesMax/2) {
		text += " A quota keeps it from filling the store for everyone."
		if excess := p.Bytes - top.BytesMax/2; excess > 0 {
			text += " The one below rejects its writes until " + showBytes(excess) + " is deleted or compacted."
		}
		commands = append(commands, commandFor("kvorum quota set", name, " --bytes "+roundBytes(top.BytesMax/2))...)
	}
	return []finding{{
		"prefix-fills-store", health.Soon,
		fmt.Sprintf("%s uses %d %% of the store", showName(name), 100*p.Bytes/top.Bytes), text, commands,
	}}
}

func reaches(n, limit int64, part float64) bool {
	return limit > 0 && float64(n) >= part*float64(limit)
}

func describeClient(c apiclient.ClientName) string {
	if c.User != "" {
		return "user " + showClient(c)
	}
	return "client " + showClient(c)
}

// roundBytes returns a size for a flag, rounded up to a whole unit.
func roundBytes(n int64) string {
	if n < 1<<20 {
		return fmt.Sprint((n+1<<10-1)>>10, "KiB")
	}
	return fmt.Sprint((n+1<<20-1)>>20, "MiB")
}

// commandFor returns a command to paste, or none if a shell cannot pass the name.
func commandFor(command, name, flags string) []string {
	switch word := printer.ShellWord(name); {
	case strings.Contains(name, "\x00"):
		return nil
	case strings.HasPrefix(name, "-") && !strings.HasSuffix(command, "--for-user"):
		return []string{command + flags + " -- " + word}
	default:
		return []string{command + " " + word + flags}
	}
}
