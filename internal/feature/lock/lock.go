// Package lock implements locks, semaphores and elections; docs/guides/locks.md describes them for users.
//
// The layout is that of etcd's recipes, so all clients exclude each other: each holder or waiter has an
// entry NAME/LEASE on its lease, and the entries with the lowest create revisions hold. The value of an
// entry is empty for a lock, the proposal for an election, and the limit for a semaphore.
//
// Observers read that value, so the description of a client is in a second key on the same lease, below
// ClientPrefix. It is optional: other clients do not write it, and a user may lack the permission.
//
//	LK1: an entry holds once fewer than its limit of older keys exist below NAME/, and then until it is deleted.
//	LK2: an entry never holds while an older entry has another limit.
//	LK3: the fencing token is the create revision of the entry.
package lock

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// ClientPrefix, followed by the key of an entry, is the key with its Client.
const ClientPrefix = "/kvorum/locks/"

// LimitMax is the largest number of holders of a semaphore.
const LimitMax = 1000

// Client describes a holder or waiter to operators.
type Client struct {
	Owner   string    `json:"owner,omitempty"`
	Host    string    `json:"host,omitempty"`
	PID     int       `json:"pid,omitempty"`
	Command string    `json:"command,omitempty"`
	Since   time.Time `json:"since,omitzero"` // when it asked for the lock
}

// Entry is a key below the name of a lock.
type Entry struct {
	Key     string `json:"key"`
	ID      string `json:"id,omitempty" doc:"ID of the lease, in hexadecimal."`
	Token   int64  `json:"token,omitempty" doc:"Fencing token; set only for a holder."`
	Value   string `json:"value,omitempty"`
	Foreign bool   `json:"foreign,omitempty" doc:"The key blocks the lock without belonging to it."`
	Client
}

// String describes the entry in a message.
func (e Entry) String() string {
	if e.Foreign {
		return fmt.Sprintf("the key %q, which does not belong to the lock", e.Key)
	}
	var parts []string
	for _, part := range []string{e.Owner, e.Value, e.Command} {
		if part != "" {
			parts = append(parts, strconv.Quote(part))
		}
	}
	if len(parts) == 0 {
		parts = append(parts, "lease "+e.ID)
	}
	if e.Host != "" {
		parts = append(parts, "on "+e.Host)
	}
	if e.PID != 0 {
		parts = append(parts, fmt.Sprintf("(PID %d)", e.PID))
	}
	return strings.Join(parts, " ")
}

// Prefixes returns the prefixes of the entries of a lock, and of the descriptions of their clients.
func Prefixes(name string) (entries, clients string) { return name + "/", ClientPrefix + name + "/" }

func keyOf(name string, lease int64) string { return fmt.Sprintf("%s/%x", name, lease) }

func isForeign(name string, pair *mvccpb.KeyValue) bool {
	return pair.Lease == 0 || string(pair.Key) != keyOf(name, pair.Lease)
}

func entryOf(name string, pair *mvccpb.KeyValue) Entry {
	e := Entry{Key: string(pair.Key), Foreign: isForeign(name, pair)}
	if !e.Foreign {
		e.ID = fmt.Sprintf("%x", pair.Lease)
		if limitOf(pair) == 1 {
			e.Value = string(pair.Value)
		}
	}
	return e
}

// semaphore is the value of an entry with a limit above 1.
type semaphore struct {
	Limit int `json:"kvorum_limit"`
}

func limitOf(pair *mvccpb.KeyValue) int {
	var s semaphore
	if json.Unmarshal(pair.Value, &s) != nil || s.Limit < 1 || s.Limit > LimitMax {
		return 1
	}
	return s.Limit
}

// byAge returns a request for the oldest or newest keys below a name.
func byAge(name string, order pb.RangeRequest_SortOrder, limit int) *pb.RangeRequest {
	r := txn.Prefix(name + "/")
	r.SortTarget, r.SortOrder, r.Limit = pb.RangeRequest_CREATE, order, int64(limit)
	return r
}
