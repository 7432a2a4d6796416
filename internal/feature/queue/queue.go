// Package queue implements queues of jobs that are delivered at least once; docs/guides/queues.md describes them for users, and
// package queueplan their keys. Any number of members and proxies, the hosts, may serve a queue. What they remember is only a hint.
//
// A job passes through these functions:
//
//  1. Module.Put (enqueue.go) sends it to a member's Service.Enqueue. There, add and proposal.execute (proposal.go) build a command,
//     and the state machine applies it with queueplan.Enqueue.
//  2. Module.Take (take.go) keeps a worker in awaitReservation (wait.go) until the counts show a free job. A proxy forwards the take
//     to a member for that (proxy.go).
//  3. claim (take.go) calls a member's Service.Claim. There, assign builds a command, and the state machine applies it with
//     queueplan.Claim.
//  4. renew, Acknowledge and release (claim.go) are plain transactions. While the queue has a backlog, advance (advance.go)
//     acknowledges a job and claims the next one with one command.
//
// etcd has no such commands. There, the host calls add and assign itself, and runs the planner (race.go).
package queue

import (
	"encoding/json"
	"regexp"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// Prefix is the beginning of the keys of all queues.
const Prefix = keyspace.Queues

// Limits and defaults.
const (
	JobBytesMax     = 256 << 10
	LengthMax       = 2_000_000 // jobs in a queue, including claimed, delayed and dead ones
	AttemptsDefault = 18        // with backOff, the last one begins 87 minutes after the first
	AttemptsMax     = 1000
	TTLDefault      = 30 * time.Second
	TTLMax          = 24 * time.Hour
	DelayMax        = 30 * 24 * time.Hour

	// A batch is one transaction. It fits etcd's default of 128 operations, and the default size of a request.
	batchOpsMax   = 120
	batchBytesMax = 512 << 10

	callTimeout = 10 * time.Second
)

// Job describes a job, without its bytes.
type Job struct {
	ID          int64     `json:"id,omitempty"` // not stored
	Enqueued    time.Time `json:"enqueued"`
	Size        int       `json:"size"`
	Attempts    int       `json:"attempts"` // number of attempts so far
	AttemptsMax int       `json:"max_attempts"`
	Worker      string    `json:"worker,omitempty"` // the worker of the last attempt
	Taken       time.Time `json:"taken,omitzero"`   // start of the last attempt
	Error       string    `json:"error,omitempty"`  // why the last attempt has failed
	Due         time.Time `json:"due,omitzero"`     // the end of its delay, in a list of delayed jobs; not stored here

	stored *mvccpb.KeyValue
}

// jobOf decodes a job. The fields of a damaged value get their defaults.
func jobOf(id int64, value []byte) Job {
	j := Job{AttemptsMax: queueplan.AttemptsFallback}
	_ = json.Unmarshal(value, &j)
	j.ID = id
	return j
}

func keysOf(name string) queueplan.Keys { return queueplan.Keys(PrefixOf(name)) }

// PrefixOf returns the prefix of all keys of a queue.
func PrefixOf(name string) string { return keyspace.QueuePrefix(name) }

var validName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)

// CheckName returns an error unless name is valid for a queue.
func CheckName(name string) error {
	if len(name) > 128 || !validName.MatchString(name) {
		return kvstore.Invalid("name",
			"must consist of 1 to 128 letters, digits, '_', '-' and '.', and not begin with '-' or '.'")
	}
	return nil
}
