// Package pace derives from the size of a fleet how often its clients may call a member. Members, proxies and clients share
// these rules; docs/decisions/0032-heartbeat.md gives the reasons.
package pace

import "time"

// Clients is the number of clients that a server has reported. It is 0 for a server that reports none, such as etcd.
type Clients int64

const (
	// smallMax is the largest fleet that is not paced: 100 programs, each with a connection for gRPC and one for HTTP.
	smallMax = 200

	// slackMax is reached at 950 clients. A client then notices a failed member within 5.5 s of its last heartbeat, which
	// leaves time to renew a lease with the default TTL of 10 s elsewhere.
	slackMax       = 4500 * time.Millisecond
	slackPerClient = 6 * time.Millisecond

	// A member confirms renewals in rounds, which cost as much as several renewals each. So a round lasts up to gatherMax. From
	// gatherClients on, it is full sooner and gets shorter again, since clients judge the member's load by its delay.
	gatherMax, gatherMin = 300 * time.Millisecond, 100 * time.Millisecond
	gatherClients        = 1000

	// stallMax is reached at 3,500 clients. A client then leaves a failed member within 8 s of its last heartbeat.
	stallMax       = 2500 * time.Millisecond
	stallPerClient = time.Millisecond
	stallClients   = 1000

	// eventDelayMax allows a stream ten messages with events a second.
	eventDelayMax = 100 * time.Millisecond

	// spacingPerClient allows the whole fleet about 1,000 repetitions a second.
	spacingPerClient = time.Millisecond

	excessMax = 1 << 20 // keeps the products below from overflowing
)

// IsLarge reports whether the fleet is paced. Otherwise all durations of this type are zero.
func (n Clients) IsLarge() bool { return n > smallMax }

func (n Clients) excess() time.Duration {
	return time.Duration(min(max(n, smallMax)-smallMax, excessMax))
}

// Slack returns how much longer than in a small fleet an idle client waits for a sign that its member works.
func (n Clients) Slack() time.Duration { return min(n.excess()*slackPerClient, slackMax) }

// Stall returns how much longer than Slack a working member may be silent. Some of its work, such as sending one event to
// all clients, takes time in proportion to the fleet. If the clients left it for that, their move would overload all members.
func (n Clients) Stall() time.Duration {
	return min(max(n.excess()-Clients(stallClients).excess(), 0)*stallPerClient, stallMax)
}

// Timeout extends the timeout of work that a client does in the background. If all clients gave up at a slow member and started
// over, none would ever finish. They still leave a failed member, because that does not depend on timeouts.
func (n Clients) Timeout(usual time.Duration) time.Duration { return usual + 8*n.Slack() }

// Heartbeat returns the shortest interval of an idle client's heartbeats, unless a lease needs a shorter one. A response
// may be a third of that late before the Slack has passed.
func (n Clients) Heartbeat() time.Duration { return n.Slack() * 3 / 4 }

// Lateness returns how late the response to a heartbeat may be before an idle client suspects its member.
func (n Clients) Lateness() time.Duration { return n.Slack() - n.Heartbeat() + n.Stall() }

// Gather returns how long a member may delay a periodic renewal, to confirm it together with others.
func (n Clients) Gather() time.Duration {
	full := gatherMax * gatherClients / time.Duration(max(n, gatherClients))
	return min(n.Slack()/(slackMax/gatherMax), max(full, gatherMin))
}

// EventDelay returns how long a member may delay events that closely follow others, to send them together.
func (n Clients) EventDelay() time.Duration { return n.Slack() / (slackMax / eventDelayMax) }

// Spacing returns the average time between the repetitions of one client.
func (n Clients) Spacing() time.Duration { return n.excess() * spacingPerClient }
