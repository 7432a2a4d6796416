// Package pace has the interval at which a server wants to hear from its idle clients, and the times that follow from it.
// Members, proxies and clients share these rules; docs/decisions/0032-heartbeat.md gives the reasons.
package pace

import "time"

// An Interval is the time that a client should leave between two heartbeats or health checks, unless a lease needs a shorter
// one. It is 0 for a server that reports none, such as etcd.
type Interval time.Duration

// IntervalMax is a third of the default TTL. Most clients renew that often anyway.
const IntervalMax = Interval(10 * time.Second / 3)

// NoLease is the shortest TTL of a client without leases.
const NoLease = 24 * time.Hour

// A Report is a message with the pace of a server.
type Report interface {
	GetIntervalMs() int64
}

// IntervalOf returns the interval of a server.
func IntervalOf(r Report) Interval {
	return Interval(time.Duration(min(max(r.GetIntervalMs(), 0), IntervalMax.Milliseconds())) * time.Millisecond)
}

// Duration returns the interval as a time.Duration.
func (i Interval) Duration() time.Duration { return time.Duration(i) }

// Milliseconds returns the interval as a server reports it.
func (i Interval) Milliseconds() int64 { return i.Duration().Milliseconds() }

// Timeout returns how long a client waits for the response to a heartbeat, given its shortest TTL. The heartbeat is then missed.
func (i Interval) Timeout(ttl time.Duration) time.Duration {
	return min(max(time.Second, i.Duration()/2), ttl/6)
}

// Silence returns the time from one response until the next heartbeat is missed. It is at most half of the TTL, which leaves
// the other half for a renewal at another member.
func (i Interval) Silence(ttl time.Duration) time.Duration {
	return min(i.Duration(), ttl/3) + i.Timeout(ttl)
}

// Fallback returns how long after sending a heartbeat a client asks by ordinary calls instead. Those cost several times as much,
// so it first leaves time for its stream to move to another member. A third of the TTL then remains.
func (i Interval) Fallback(ttl time.Duration) time.Duration {
	return i.Timeout(ttl) + min(i.Duration()/2, ttl/6)
}

// Patience returns how long a client leaves a slow cluster to recover, before it adds work of its own.
func (i Interval) Patience() time.Duration { return 8 * i.Duration() }

// Extend lengthens the timeout of a background call. If all clients gave up at a slow member and started over, none would ever
// finish. They still leave a silent member, because that does not depend on the timeouts of calls.
func (i Interval) Extend(timeout time.Duration) time.Duration { return timeout + i.Patience() }

// Gather returns how long a server may delay a periodic heartbeat, to confirm it together with others.
func (i Interval) Gather() time.Duration { return i.Duration() / 12 }

// EventDelay returns how long a member may delay events that closely follow others, to send them together.
func (i Interval) EventDelay() time.Duration { return i.Duration() / 32 }
