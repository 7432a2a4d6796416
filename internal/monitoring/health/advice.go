package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// Thresholds for findings about a host.
const (
	clockMax     = time.Second // tolerated offset from the median clock
	tripsTimeout = 10          // round trips that the election timeout should cover
)

// aboutMachines returns what to do about the machines of the members that respond.
func aboutMachines(c *Cluster) (list []Todo) {
	clock := usualClock(c)
	for _, m := range c.Members {
		if m.Machine != nil {
			facts := *m.Machine
			if c.local() && !facts.Exposed {
				facts.FileSystem = "" // an experiment may keep its data anywhere
			}
			for _, p := range facts.Problems() {
				level := Soon
				if p.Urgent {
					level = Warn
				}
				list = append(list, Todo{ID: p.ID, Level: level, Title: m.label() + " " + p.Title, Text: p.Text, Commands: p.Commands})
			}
		}
		if m.ClockAheadMS != nil {
			if ahead := time.Duration(*m.ClockAheadMS)*time.Millisecond - clock; ahead.Abs() > clockMax {
				direction := "ahead"
				if ahead < 0 {
					direction = "behind"
				}
				list = append(list, Todo{
					ID: "clock-skew", Level: Soon, Title: fmt.Sprintf("The clock of %s is %v %s", m.label(), ahead.Abs().Round(time.Second/10), direction),
					Text:     "Times in the history, v2 keys with a TTL, tokens and certificates depend on it. Synchronize the clocks of all members.",
					Commands: []string{"timedatectl set-ntp true"},
				})
			}
		}
		own := c.member(c.Member)
		if m.Replica || (own != nil && own.Replica) {
			continue // the distance to a read replica causes no elections
		}
		if own != nil && c.settling(own, &m) {
			continue // a member that is starting responds late
		}
		if timeout, err := time.ParseDuration(m.settings["election-timeout"]); err == nil && m.usualTrip*tripsTimeout > timeout {
			list = append(list, Todo{
				ID: "election-timeout-short", Level: Warn, Title: fmt.Sprintf("The election timeout of %v is short for a round trip of %v to %s", timeout, m.usualTrip.Round(time.Millisecond), m.label()),
				Text: fmt.Sprintf("Late heartbeats cause elections, which delay writes. Restart the members one at a time with --heartbeat-interval=%d --election-timeout=%d.",
					roundUp(m.usualTrip, 50*time.Millisecond).Milliseconds(), roundUp(tripsTimeout*m.usualTrip, 500*time.Millisecond).Milliseconds()),
			})
		}
	}
	return list
}

// usualClock returns the median offset of the members' clocks from that of the reporting member, which may itself be
// wrong.
func usualClock(c *Cluster) time.Duration {
	var all []int64
	for _, m := range c.Members {
		if m.ClockAheadMS != nil {
			all = append(all, *m.ClockAheadMS)
		}
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return time.Duration(all[len(all)/2]) * time.Millisecond
}

func roundUp(d, unit time.Duration) time.Duration { return (d + unit - 1) / unit * unit }

// aboutSettings returns what to do about differences between members, and about what a cluster
// that others depend on should have.
func aboutSettings(c *Cluster) (list []Todo) {
	versions := map[string][]string{}
	values := map[string]map[string][]string{} // setting → value → members
	for _, m := range c.Members {
		if m.Version != nil {
			versions[*m.Version] = append(versions[*m.Version], m.label())
		}
		for name, value := range m.settings {
			if m.Witness && !strings.HasSuffix(name, "-timeout") && !strings.HasSuffix(name, "-interval") {
				continue // it has no data and no clients
			}
			if (m.Replica || m.Witness) && strings.HasPrefix(name, "backup-") {
				continue // only a leader takes backups
			}
			if values[name] == nil {
				values[name] = map[string][]string{}
			}
			values[name][value] = append(values[name][value], m.label())
		}
	}
	if len(versions) > 1 {
		list = append(list, Todo{
			ID: "versions-differ", Level: Soon, Title: "The members run different versions",
			Text: shares(versions) + ". Finish the rolling upgrade: new features are unavailable until then.",
		})
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if len(values[name]) > 1 {
			list = append(list, Todo{
				ID: "settings-differ", Level: Soon, Title: "The members have different values of --" + name,
				Text: shares(values[name]) + ". The effective value depends on which member leads or responds. Restart the members that differ with the correct value.",
			})
		}
	}
	list = append(list, aboutOpenAccess(c)...)
	if c.local() {
		return list // a local cluster is an experiment, and needs no production advice
	}
	list = append(list, aboutSharedHost(c)...)
	if c.Voters > 0 && c.Voters%2 == 0 {
		list = append(list, Todo{
			ID: "even-voters", Level: Hint, Title: first(plural(c.Voters, "voting member")) + " survive no more failures than " + count(c.Voters-1),
			Text: "An odd number is best. Add a member on another machine, or remove one.",
			Page: "cluster", PageTitle: "Show the members",
		})
	}
	if c.Backup == nil && !slices.ContainsFunc(c.Members, mayTakeBackups) {
		list = append(list, Todo{
			ID: "no-backups", Level: Hint, Title: "There are no automatic backups",
			Text: "Losing a majority of the disks, or a mistake, would cause data loss. Start all members with --backup-to and a directory or bucket.",
			Page: "backups", PageTitle: "Set up backups",
		})
	}
	if plain := c.plainText(); len(plain) > 0 {
		list = append(list, Todo{
			ID: "no-tls", Level: Hint, Title: "Connections are not encrypted",
			Text: "Values and passwords can be read on the network at " + strings.Join(plain, ", ") + ". Use https:// in the URLs of the members.",
		})
	}
	return list
}

// aboutOpenAccess returns a finding if clients on other machines need neither a user nor a certificate.
func aboutOpenAccess(c *Cluster) []Todo {
	var open []string
	for _, m := range c.Members {
		if !c.Auth && !m.Witness && m.Machine != nil && m.Machine.Anonymous {
			open = append(open, m.label())
		}
	}
	if len(open) == 0 {
		return nil
	}
	return []Todo{{
		ID: "open-access", Level: Hint, Title: "Other machines can read and write all keys without authentication",
		Text: "Anyone who reaches the client port of " + and(open) + " has full access. Give each client a user, and then " +
			"enable authentication.",
		Commands: []string{"kvorum user add root", "kvorum auth enable"},
		Page:     "access", PageTitle: "Show the users",
	}}
}

// mayTakeBackups reports whether a member can lead, and either has a backup destination or has not reported whether it
// has one.
func mayTakeBackups(m Member) bool {
	return m.Voter && !m.Witness && (m.facts == nil || m.facts.Version == "" || m.facts.Backup != nil)
}

// shares returns which members have which value: "m1 and m2 8GiB, m3 2GiB".
func shares(members map[string][]string) string {
	var parts []string
	for value, names := range members {
		if value == "" {
			value = "none"
		}
		parts = append(parts, and(names)+": "+value)
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// local reports whether the cluster serves only its own machine.
func (c *Cluster) local() bool {
	for _, m := range c.Members {
		if !netaddr.OnlyLoopback(m.PeerURLs...) || !netaddr.OnlyLoopback(m.ClientURLs...) {
			return false
		}
	}
	return true
}

// plainText returns the URLs without TLS that other machines can reach.
func (c *Cluster) plainText() (urls []string) {
	for _, m := range c.Members {
		for _, text := range slices.Concat(m.ClientURLs, m.PeerURLs) {
			if strings.HasPrefix(text, "http://") && !netaddr.OnlyLoopback(text) {
				urls = append(urls, text)
			}
		}
	}
	return urls
}
