// Package queue implements queues of jobs that are delivered at least once; docs/guides/queues.md describes them for
// users. A queue is these keys below Prefix + NAME + "/", where ID counts the jobs of the queue:
//
//	last       the highest ID so far
//	jobs/ID    the Job, until it is acknowledged or dead
//	body/ID    its bytes, apart so that they are written only once
//	claims/ID  on a lease: a worker has the job. The value is the receipt
//	delays/ID  on a lease: the job must not be taken yet. The value is empty, or the due time; see delays.go
//	dead/ID    the Job, after its last attempt has failed
//	ids/TEXT   on a lease: the ID of the job that was put with this idempotency key
//	ids/       a digest of the last job that had the header Idempotency-Key; see putOnce
//
// A job is free if it has neither a claim nor a delay. So the death of a worker and the end of a delay need no
// code: a lease expires. Any number of hosts may serve a queue, and what they remember is only a hint. So that they do not race,
// they pass puts and claims to a member (service.go), which passes them to the leader (forward.go).
//
//	Q1: a claim or delay exists only together with its job, and a job has at most one of them.
//	Q2: a transaction that gives a free job a claim also writes the job. So a job that was seen free, and whose
//	    key has not changed since, is still free.
//	Q3: only a transaction that finds the receipt in the claim ends or renews it.
//	Q4: a transaction that makes the queue longer, or creates an idempotency key, also writes the key "last".
package queue

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/subject"
)

// Prefix is the beginning of the keys of all queues.
const Prefix = subject.Queues

// Limits and defaults.
const (
	JobBytesMax     = 256 << 10
	LengthMax       = 2_000_000 // jobs in a queue, including claimed, delayed and dead ones
	AttemptsDefault = 5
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

	modified int64 // the revision of its key
}

func (j Job) encode() []byte {
	j.ID = 0
	value, _ := json.Marshal(j)
	return value
}

// jobOf decodes a pair below jobs/ or dead/. A damaged value does not block the queue: its job gets the defaults.
func jobOf(pair *mvccpb.KeyValue) Job {
	j := Job{AttemptsMax: AttemptsDefault}
	_ = json.Unmarshal(pair.Value, &j)
	j.ID, j.modified = idOf(pair.Key), pair.ModRevision
	return j
}

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// The folders of a queue.
const (
	jobs   = "jobs/"
	body   = "body/"
	claims = "claims/"
	delays = "delays/"
	dead   = "dead/"
	ids    = "ids/"
)

// IDs have a fixed width in keys, so the order of the keys is that of the jobs.
const (
	idDigits = 15
	idEnd    = 999_999_999_999_999 // above every ID
)

// keys is the prefix of one queue.
type keys string

func keysOf(name string) keys { return keys(PrefixOf(name)) }

// PrefixOf returns the prefix of all keys of a queue.
func PrefixOf(name string) string { return subject.QueuePrefix(name) }

func (k keys) folder(folder string) string { return string(k) + folder }

func (k keys) of(folder string, id int64) string {
	return fmt.Sprintf("%s%s%0*d", k, folder, idDigits, id)
}

func (k keys) last() string { return string(k) + "last" }

// idOf returns the ID at the end of a key, or 0 if there is none.
func idOf(key []byte) int64 {
	digits := key[bytes.LastIndexByte(key, '/')+1:]
	if len(digits) != idDigits {
		return 0
	}
	return number(digits)
}

func number(text []byte) int64 {
	n, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil || n < 0 || n >= idEnd {
		return 0
	}
	return n
}

var validName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)

// CheckName returns an error unless name is valid for a queue.
func CheckName(name string) error {
	if len(name) > 128 || !validName.MatchString(name) {
		return coord.Invalid("name",
			"must consist of 1 to 128 letters, digits, '_', '-' and '.', and not begin with '-' or '.'")
	}
	return nil
}
