package health

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// Link is another member to which a member cannot open connections.
type Link struct {
	To        uint64    `json:"to"`
	Since     time.Time `json:"since"`
	Error     string    `json:"error"`     // error of the latest attempt to connect
	Connected bool      `json:"connected"` // they communicate over connections that the other member opens
}

// failingLink is a member that runs, but to which others cannot open connections.
type failingLink struct {
	to      *Member
	members []string // the members that cannot connect to it
	apart   []string // those of them to which it cannot open connections either
	Link             // the one that has failed for the longest time
}

func (f *failingLink) from() string { return and(f.members) }

// SettleTime is how long the members may take to connect to one that has started, or to notice that it has stopped.
// It exceeds the longest delay between two attempts to connect, and is less than the timeout of a silent connection.
const SettleTime = 4 * time.Second

// SettlingAdvice replaces advice about the network while connections are settling.
const SettlingAdvice = "This is normal for a few seconds after a member has started or stopped. " +
	"Check again before you stop another member."

// unsettled reports whether m says that its connection to another member has just changed.
func (m *Member) unsettled(other *Member) bool {
	return m.facts != nil && slices.Contains(m.facts.Unsettled, uint64(other.ID))
}

// arriving reports whether a member has no settled connection to any other, as is the case just after its start.
func (c *Cluster) arriving(m *Member) bool {
	settled := func(from, to *Member) bool { return from.reaches(to) && !from.unsettled(to) }
	known := false
	for i := range c.Members {
		other := &c.Members[i]
		if other.ID != m.ID && (settled(m, other) || settled(other, m)) {
			return false
		}
		known = known || (other.facts != nil && len(other.facts.Reaches) > 0)
	}
	return known
}

// settling reports whether a start or stop may explain the state of the connection between two members.
func (c *Cluster) settling(a, b *Member) bool {
	return a.unsettled(b) || b.unsettled(a) || c.arriving(a) || c.arriving(b)
}

// dnsGrace is how long a name may resolve to the previous address of a restarted member. The DNS of Kubernetes caches
// addresses for 30 seconds, and a cache on the node may add as much.
const dnsGrace = time.Minute

// AwaitsDNS reports whether a member has started so recently that the names in its URLs may lead to an old address.
func (c *Cluster) AwaitsDNS(m *Member, urls []string) bool {
	hasName := func(text string) bool {
		u, err := url.Parse(text)
		return err == nil && !netaddr.OnlyLoopback(text) && net.ParseIP(u.Hostname()) == nil
	}
	return !m.Started.IsZero() && c.Time.Sub(m.Started.Time) < dnsGrace && slices.ContainsFunc(urls, hasName)
}

func failingLinks(c *Cluster) (failing []failingLink) {
	for i := range c.Members {
		f := failingLink{to: &c.Members[i]}
		for _, m := range c.Members {
			for _, l := range m.links {
				if l.To != uint64(f.to.ID) || c.settling(&m, f.to) {
					continue
				}
				if f.members = append(f.members, m.label()); f.Since.IsZero() || l.Since.Before(f.Since) {
					f.Link = l
				}
				if !l.Connected {
					f.apart = append(f.apart, m.label())
				}
			}
		}
		if len(f.apart) == 0 && c.AwaitsDNS(f.to, f.to.PeerURLs) {
			continue
		}
		if len(f.members) > 0 && f.to.Answers { // otherwise it is down
			failing = append(failing, f)
		}
	}
	return failing
}

// LoopbackAdvice returns the remedy for a member that advertises an address for other machines, but cannot accept their
// connections. It returns "" for any other member.
func (m *Member) LoopbackAdvice() string {
	if !m.LoopbackOnly {
		return ""
	}
	return m.label() + " listens only on a loopback address, typically because /etc/hosts gives its name the address 127.0.1.1. " +
		"Correct that file, or set --host to an address that other machines reach, and restart the member."
}

// aboutLinks returns what to do about members that run, but to which others cannot open connections.
func aboutLinks(c *Cluster) (todo []Todo) {
	for _, f := range failingLinks(c) {
		to := f.to.label()
		t := Todo{
			ID: "link-one-way", Level: Soon, Since: Time{f.Since},
			Title:    fmt.Sprintf("%s not been able to connect to %s for", list(f.members, "has", "have"), to),
			Text:     fmt.Sprintf("They communicate over connections that %s opens. If it can no longer open them, it is cut off.", to),
			Commands: []string{fmt.Sprintf("kvorum member update %s --peer-urls=URL", f.to.ID)},
		}
		if len(f.apart) > 0 {
			t.ID, t.Level = "link-down", Warn
			t.Text = fmt.Sprintf("%s cannot connect to %s either, so they cannot communicate.", to, and(f.apart))
		}
		advice := f.to.LoopbackAdvice()
		if advice == "" {
			advice = fmt.Sprintf("Let connections from %s to the peer port%s pass the firewalls, or correct its address %s if that is wrong.",
				f.from(), f.to.place(), strings.Join(f.to.PeerURLs, ","))
		}
		t.Text += fmt.Sprintf(" %s The last error: %s.", advice, strings.TrimPrefix(f.Error, "peer: "))
		todo = append(todo, t)
	}
	return todo
}
