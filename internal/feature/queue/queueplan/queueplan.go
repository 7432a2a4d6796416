// Package queueplan has the keys of a queue, and the pure functions that plan the writes which add and claim its jobs. They read
// through a Reader, and write through a Writer. The state machine runs them when it applies a command. If the store is etcd, a proxy
// runs them instead, and the conditions of its transactions detect races with other hosts.
//
// All members must compute the same writes, so the results of this package are part of the state format. They never change, and do
// not depend on the version of Go or of a library. The scripts queue and queue-12 in internal/server/storage/state/testdata pin them.
//
// A queue is these keys below its prefix, where ID counts its jobs:
//
//	last       the highest ID so far
//	jobs/ID    the Record, until the job is acknowledged or dead
//	body/ID    its bytes, apart so that they are written only once
//	claims/ID  on a lease: a worker has the job. The value is the Receipt
//	delays/ID  on a lease: the job must not be taken yet. The value is empty, or the due time
//	dead/ID    the Record, after the last attempt has failed
//	ids/TEXT   on a lease: the ID of the job that was added with this idempotency key
//	ids/       at etcd, and in data from before format 11: a digest of the last job that had a request ID
//
// A job is free if it has neither a claim nor a delay. So the death of a worker and the end of a delay need no code: a lease expires.
//
//	Q1: a claim or delay exists only together with its job, and a job has at most one of them.
//	Q2: a transaction that gives a free job a claim also writes the job. So a job that was seen free, and whose
//	    key has not changed since, is still free.
//	Q3: only a transaction that finds the receipt in the claim ends or renews it.
//	Q4: a transaction that makes the queue longer, or creates an idempotency key, also writes the key "last".
package queueplan

import (
	"strconv"
	"strings"
)

// The values of state.Kind for the commands of queues.
const (
	EnqueueKind = 28 // queuepb.EnqueueCommand
	ClaimKind   = 29 // queuepb.ClaimCommand

	// From format 12, these replace them.
	AddKind     = 30 // queuepb.AddCommand
	AdvanceKind = 31 // queuepb.AdvanceCommand
)

// The folders of a queue.
const (
	Jobs   = "jobs/"
	Body   = "body/"
	Claims = "claims/"
	Delays = "delays/"
	Dead   = "dead/"
	IDs    = "ids/"
)

// IDs have a fixed width in keys, so the order of the keys is the order of the jobs.
const (
	zeros = "000000000000000"
	IDEnd = 999_999_999_999_999 // above every ID
)

// Keys is the prefix of one queue.
type Keys string

// Folder returns the prefix of a folder.
func (k Keys) Folder(folder string) string { return string(k) + folder }

// Of returns the key of a job in a folder. The ID must be from 0 to IDEnd.
func (k Keys) Of(folder string, id int64) string {
	var space [96]byte
	return string(k.appendKey(space[:0], folder, id))
}

// bytesOf is Of for a request.
func (k Keys) bytesOf(folder string, id int64) []byte {
	return k.appendKey(make([]byte, 0, len(k)+len(folder)+len(zeros)), folder, id)
}

func (k Keys) appendKey(dst []byte, folder string, id int64) []byte {
	var space [len(zeros)]byte
	digits := strconv.AppendInt(space[:0], id, 10)
	return append(append(append(append(dst, k...), folder...), zeros[len(digits):]...), digits...)
}

// Last returns the key of the counter.
func (k Keys) Last() string { return string(k) + "last" }

// IDOf is the inverse of Of. It returns 0 for another key of the folder.
func (k Keys) IDOf(folder, key string) int64 {
	if len(key) != len(k)+len(folder)+len(zeros) {
		return 0
	}
	return Number(key[len(key)-len(zeros):])
}

// Number parses an ID. It returns 0 for any other text.
func Number(text string) int64 {
	if n, isPlain := digitsOf(text); isPlain && n < IDEnd {
		return n
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 || n >= IDEnd {
		return 0
	}
	return n
}

// digitsOf parses the digits of a key several times faster than ParseInt. A take reads dozens of keys.
func digitsOf(text string) (n int64, isPlain bool) {
	for _, c := range []byte(text) {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	return n, len(text) <= len(zeros)
}

// A Reader reads ranges at one revision.
type Reader func(...Range) ([]Result, error)

// Range is the keys from Key up to, but not including, End. Without End it is one key.
type Range struct {
	Key, End string
	Limit    int64 // 0: only count
	KeysOnly bool
}

// Result is the number of keys in a Range, and the first of them.
type Result struct {
	Count int64
	Pairs []Pair
}

// Pair is a stored key. Its value is loaded only on demand.
type Pair struct {
	Key      string
	Modified int64
	Source   Source
}

// A Source has the values of the pairs that a Reader has returned.
type Source interface {
	ValueOf(key string) ([]byte, error)
}

// Value loads the value.
func (p Pair) Value() ([]byte, error) { return p.Source.ValueOf(p.Key) }

// Get returns the range of one key.
func Get(key string) Range { return Range{Key: key, Limit: 1} }

// Count returns the range that counts the keys of a folder.
func (k Keys) Count(folder string) Range {
	return Range{Key: k.Folder(folder), End: string(k) + strings.TrimSuffix(folder, "/") + "0"} // '0' follows '/'
}

// Value returns the value and the revision of the first key, or zero values if there is none.
func (r Result) Value() (_ []byte, modified int64, _ error) {
	if len(r.Pairs) == 0 {
		return nil, 0, nil
	}
	value, err := r.Pairs[0].Value()
	return value, r.Pairs[0].Modified, err
}
