package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/kvorum/kvorum/internal/system/shell"
)

// UsageSeconds is the period that the rates of a Usage cover.
const UsageSeconds = 60

// Limits from which the usage of a client or a prefix is a finding.
const (
	waitingMin    = 1      // calls that waited for their turn, on average
	heldMin       = 10_000 // leases or watchers of a client without a quota
	storeShare    = 0.3    // fraction of the store that one prefix uses
	teamQuotaSoon = 0.9    // used fraction of a prefix's or user's quota
)

// Advice to compact the history, without which deleting keys frees no space.
const (
	// CompactCommand looks up the revision when it runs, so it also frees keys that were deleted after it was printed.
	CompactCommand = `kvorum compaction "$(kvorum status | sed -n 's/^revision *//p')"`

	// CompactionCaveat says who may compact, and what is lost.
	CompactionCaveat = "Compaction requires the role system:maintain, and erases the history of all keys in the " +
		"cluster: earlier changes can then be undone only from a backup."
)

// Usage is the size of a store, and its most significant clients and prefixes. A limit of 0 is none.
type Usage struct {
	Bytes, BytesMax int64
	Clients         []ClientUsage // without suspended users
	Prefixes        []PrefixUsage

	FinishedJobsCount bool // see QueueHistoryCounts

	// Large has the largest prefixes of several levels, all counted at one time. It is needed only if AlmostFull.
	Large []PrefixUsage
}

// AlmostFull reports whether the store is so full that its largest prefixes are findings.
func (u Usage) AlmostFull() bool { return reaches(u.Bytes, u.BytesMax, quotaSoon) }

// ClientName is a user, or the address of a client without one.
type ClientName struct{ User, Address string }

func (c ClientName) describe() string {
	if c.User != "" {
		return "user " + showName(c.User)
	}
	return "client " + showName(c.Address)
}

// ClientUsage is the traffic of a client, and what it holds.
type ClientUsage struct {
	ClientName
	Calls, Received, Sent float64 // per second; Received and Sent are bytes as the members count them
	Waiting               float64 // the average number of calls that wait for their turn

	Leases, LeasesMax     int64
	Watchers, WatchersMax int64
}

// PrefixUsage is what is stored below a prefix.
type PrefixUsage struct {
	Prefix                        string
	Keys, KeysMax                 int64
	Bytes, HistoryBytes, BytesMax int64
	OldBytes                      int64      // the part of HistoryBytes that does not count towards the quota
	Sender                        ClientName // the client that has sent the most bytes; zero: unknown
	OfQueues                      bool       // the history consists of finished jobs; see QueueHistoryCounts
}

// QueueHistoryCounts reports whether finished jobs count towards the quota of their queue when it gets new ones, in a store
// that uses some bytes of its storage quota, without its old history. They must count well before the store is so full that all queues reject jobs.
func QueueHistoryCounts(used, quota int64) bool { return quota > 0 && used >= quota/2 }

func (u Usage) findings() (all []Todo) {
	for _, p := range u.Prefixes {
		if t, found := u.aboutQuota(p); found {
			all = append(all, t)
		} else if u.AlmostFull() && u.fills(p) {
			for _, cause := range u.causes(p) {
				all = append(all, u.aboutShare(cause, p))
			}
		}
	}
	for _, c := range u.Clients {
		all = append(all, aboutClient(c)...)
	}
	return all
}

func aboutClient(c ClientUsage) (all []Todo) {
	add := func(id, title, text, remedy string, commands []string) {
		if c.User == "" {
			remedy, commands = "Find the program at that address. Only users can be limited or suspended.", nil
		}
		all = append(all, Todo{
			ID: id, Level: Hint, Title: title, Text: text + " " + remedy,
			Commands: append([]string{"kvorum top --by user"}, commands...), Page: "usage", PageTitle: "Show the usage",
		})
	}
	who := c.describe()
	if c.Waiting >= waitingMin {
		remedy := "If it delays other clients, reduce its load, or suspend it."
		commands := commandFor("kvorum user suspend", c.User, "")
		if c.User == "root" {
			remedy, commands = "Give each application its own user, which can be suspended.", nil
		}
		add("client-throttled", "Requests of "+who+" are being throttled",
			fmt.Sprintf("In the last minute it made %s calls per second, sent %s/s and received %s/s. "+
				"On average, %.0f of its calls were waiting for their turn.",
				humanize.FtoaWithDigits(c.Calls, 1), showBytes(c.Received), showBytes(c.Sent), c.Waiting), remedy, commands)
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

func (p PrefixUsage) describe() string {
	text := fmt.Sprintf("It holds %s and %s, of which %s is history.",
		counted(p.Keys, "key"), showBytes(p.Bytes), showBytes(p.HistoryBytes))
	if p.Sender != (ClientName{}) {
		text += " Most of its recent traffic came from " + p.Sender.describe() + "."
	}
	return text
}

// aboutQuota returns the finding for a prefix whose quota is almost used.
func (u Usage) aboutQuota(p PrefixUsage) (_ Todo, found bool) {
	var raise string
	remedy, commands := "Delete keys, or have root raise the quota.", []string{"kvorum quota list"}
	charged, historyIsFree := p.Bytes-p.OldBytes, p.OfQueues && !u.FinishedJobsCount
	if historyIsFree {
		charged = p.Bytes - p.HistoryBytes
	}
	if reaches(charged, p.BytesMax, teamQuotaSoon) {
		bytes := 2 * max(charged, p.BytesMax)
		if u.BytesMax > p.BytesMax {
			bytes = min(bytes, u.BytesMax) // the store holds no more
		}
		raise += " --bytes " + roundBytes(bytes)
		if historyIsFree {
			remedy = "Finish or delete jobs, or have root raise the quota."
		} else {
			remedy = "Delete keys, or have root raise the quota. A compaction frees their bytes at once. " + CompactionCaveat
			commands = append(commands, CompactCommand)
		}
	}
	if reaches(p.Keys, p.KeysMax, teamQuotaSoon) {
		raise += fmt.Sprint(" --keys ", 2*max(p.Keys, p.KeysMax))
	}
	if raise == "" {
		return Todo{}, false
	}
	return Todo{
		ID: "prefix-quota-almost-used", Level: Soon,
		Title:    "The quota of " + showName(p.Prefix) + " is almost or fully used",
		Text:     p.describe() + " At the quota, its writes are rejected. " + remedy,
		Commands: append(commands, commandFor("kvorum quota set", p.Prefix, raise)...),
		Page:     "usage", PageTitle: "Show the quotas",
	}, true
}

func (p PrefixUsage) hasQuota() bool { return p.BytesMax+p.KeysMax > 0 }

func (u Usage) fills(p PrefixUsage) bool { return reaches(p.Bytes, u.Bytes, storeShare) }

// causes returns the prefixes to blame for the size of p, so that a quota does not stop their neighbors: those within p
// that fill the store themselves if they make up most of it, and otherwise p. It omits those that are in Prefixes,
// which get their own findings.
func (u Usage) causes(p PrefixUsage) (found []PrefixUsage) {
	named := func(prefix string) func(PrefixUsage) bool {
		return func(other PrefixUsage) bool { return other.Prefix == prefix }
	}
	whole := slices.IndexFunc(u.Large, named(p.Prefix))
	if whole < 0 || p.hasQuota() { // quotas cannot overlap
		return []PrefixUsage{p}
	}
	var sum int64
	for _, part := range u.Large {
		name, within := strings.CutPrefix(part.Prefix, p.Prefix)
		if !within || strings.Count(name, "/") != 1 || !u.fills(part) {
			continue
		}
		sum += part.Bytes
		if !slices.ContainsFunc(u.Prefixes, named(part.Prefix)) {
			found = append(found, u.causes(part)...)
		}
	}
	hasNoNeighbors := len(found) == 1 && found[0].Bytes == u.Large[whole].Bytes
	if sum <= u.Large[whole].Bytes/2 || hasNoNeighbors {
		return []PrefixUsage{p}
	}
	return found
}

// aboutShare returns the finding for a prefix that takes a large part of a store which is almost full. It is one of the
// causes of outer.
func (u Usage) aboutShare(p, outer PrefixUsage) Todo {
	text, commands := p.describe(), []string{"kvorum top --by prefix --sort size"}
	if p.Prefix != outer.Prefix {
		parent := p.Prefix[:strings.LastIndexByte(p.Prefix[:len(p.Prefix)-1], '/')+1]
		commands = append([]string{}, commandFor("kvorum top", parent, "")...)
		if outer.Sender != (ClientName{}) {
			text += " Most of the recent traffic to " + showName(outer.Prefix) + " came from " + outer.Sender.describe() + "."
		}
	}
	overlaps := slices.ContainsFunc(u.Prefixes, func(other PrefixUsage) bool {
		nested := strings.HasPrefix(other.Prefix, p.Prefix) || strings.HasPrefix(p.Prefix, other.Prefix)
		return other.hasQuota() && other.Prefix != p.Prefix && nested
	})
	if !overlaps && (p.BytesMax == 0 || p.BytesMax > u.BytesMax/2) {
		text += " A quota keeps it from filling the store for everyone."
		if excess := p.Bytes - u.BytesMax/2; excess > 0 {
			text += " The suggested one rejects its writes until " + showBytes(excess) + " is deleted or compacted."
		}
		commands = append(commands, commandFor("kvorum quota set", p.Prefix, " --bytes "+roundBytes(u.BytesMax/2))...)
	}
	return Todo{
		ID: "prefix-fills-store", Level: Soon,
		Title: fmt.Sprintf("%s uses %d %% of the store", showName(p.Prefix), 100*p.Bytes/u.Bytes),
		Text:  text, Commands: commands, Page: "usage", PageTitle: "Show the usage",
	}
}

func reaches(n, limit int64, part float64) bool {
	return limit > 0 && float64(n) >= part*float64(limit)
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
	switch word := shell.Word(name); {
	case strings.Contains(name, "\x00"):
		return nil
	case strings.HasPrefix(name, "-") && !strings.HasSuffix(command, "--for-user"):
		return []string{command + flags + " -- " + word}
	default:
		return []string{command + " " + word + flags}
	}
}
