package apiclient

import (
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// Findings is the problems of the applications that a user may see.
type Findings struct {
	Findings []health.Todo `json:"findings"`
}

// Usage returns the named rows, in the form that the rules for findings take.
func (top Top) Usage() health.Usage {
	u := health.Usage{Bytes: top.Bytes, BytesMax: top.BytesMax}
	for _, c := range top.Clients {
		if c.ClientName == (ClientName{}) || c.Suspended {
			continue
		}
		u.Clients = append(u.Clients, health.ClientUsage{
			ClientName: health.ClientName(c.ClientName),
			Calls:      c.Calls, Received: c.Received, Sent: c.Sent, Waiting: c.Waiting,
			Leases: c.Leases, LeasesMax: c.LeasesMax, Watchers: c.Watchers, WatchersMax: c.WatchersMax,
		})
	}
	for _, p := range top.Prefixes {
		if p.Name() == "" {
			continue
		}
		u.Prefixes = append(u.Prefixes, health.PrefixUsage{
			Prefix: p.Name(), Keys: p.Keys, KeysMax: p.KeysMax, OfQueues: keyspace.InQueues(p.Name()),
			Bytes: p.Bytes, HistoryBytes: p.HistoryBytes, BytesMax: p.BytesMax, Sender: health.ClientName(p.Sender),
		})
	}
	return u
}

// Usage returns the quotas that are in effect, in the form that the rules for findings take.
func (q Quotas) Usage() (prefixes []health.PrefixUsage, users []health.ClientUsage) {
	for _, p := range q.Prefixes {
		prefixes = append(prefixes, health.PrefixUsage{
			Prefix: p.Name(), Keys: int64(p.Keys), KeysMax: int64(p.KeysMax), OfQueues: keyspace.InQueues(p.Name()),
			Bytes: int64(p.Bytes), HistoryBytes: int64(p.HistoryBytes), BytesMax: int64(p.BytesMax),
		})
	}
	for _, u := range q.Users {
		if q.Auth && !u.Suspended {
			users = append(users, health.ClientUsage{
				ClientName: health.ClientName{User: u.User}, Leases: int64(u.Leases), LeasesMax: int64(u.LeasesMax),
			})
		}
	}
	return prefixes, users
}
