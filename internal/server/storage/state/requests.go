package state

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/requests"
)

// RequestID makes the attempts of a request take effect once, by the rules R1 to R7 of
// docs/decisions/0030-request-ids.md. The zero value is no ID.
type RequestID struct {
	key    uint64 // hash of the user and the client's ID; never 0
	digest uint64 // hash of the request

	// Since is a position that the cluster had reached before the first attempt. An unknown lineage is not checked.
	Since requestid.Position
}

// requestIDBytes is the size of: kindID 1 | key 8 | digest 8 | history 8 | offset 8.
const requestIDBytes = 1 + 4*8

// Identify sets the ID of a command that has its principal. request is the encoded request as the client sent it.
func (c *Command) Identify(id string, request []byte, since requestid.Position) {
	scoped := protowire.AppendString(make([]byte, 0, 128), c.Principal.User)
	sum := sha256.Sum256(append(scoped, id...))
	var digest xxhash.Digest // its seed is not stored, so a record alone does not help to guess a value
	digest.ResetWithSeed(binary.BigEndian.Uint64(sum[8:]) + uint64(c.Kind.original()))
	_, _ = digest.Write(request) // never fails
	c.ID = RequestID{key: max(1, binary.BigEndian.Uint64(sum[:])), digest: digest.Sum64(), Since: since}
}

// original returns the kind that k has replaced, or else k. The attempts of one request may have either kind, so both have the same
// digests, and each reads the facts of the other.
func (k Kind) original() Kind {
	switch k {
	case addKind:
		return enqueueKind
	case advanceKind:
		return claimKind
	}
	return k
}

func (id RequestID) append(dst []byte) []byte {
	dst = append(dst, byte(kindID))
	for _, x := range []uint64{id.key, id.digest, id.Since.History, id.Since.Offset} {
		dst = binary.BigEndian.AppendUint64(dst, x)
	}
	return dst
}

func parseRequestID(b []byte) RequestID {
	u := func(i int) uint64 { return binary.BigEndian.Uint64(b[1+8*i:]) }
	return RequestID{u(0), u(1), requestid.Position{History: u(2), Offset: u(3)}}
}

// TakesID reports whether commands of a kind may have an ID.
func (k Kind) TakesID() bool { return replays[k] != nil }

// Requests describes the records of the requests that had an ID.
type Requests struct {
	Start uint64             // offset of the oldest record
	End   requestid.Position // its history is unknown until the cluster supports IDs and has confirmed its history ID

	log *requests.Log
}

// RequestsOf returns the records of the requests that had an ID.
func RequestsOf(v *View) Requests {
	r := Requests{Start: v.requestsStart, End: requestid.Position{Offset: v.requestsEnd}, log: v.core.requests}
	if v.Format >= requestsFormat && v.LineageConfirmed {
		r.End.History = binary.BigEndian.Uint64(v.Lineage.ID[:])
		if v.auth.Enabled() { // the same client has another user then, and would not find its records
			r.End.History = ^r.End.History
		}
	}
	return r
}

// Full reports whether new records displace the oldest ones.
func (r Requests) Full() bool { return requests.Full(r.End.Offset - r.Start) }

// Has reports whether an ID has a record now, which may be later than the view.
func (r Requests) Has(id RequestID) bool { return r.log.Has(id.key) }

// The value of a record is: digest 8 | result 1 | revision after the command uvarint | facts, each uvarint. Facts are
// the parts of the response that must outlast a compaction; see batch.recordFact. The results are:
const (
	resultUnchanged = iota // the command has not created a revision
	resultChanged
	resultRefused // plus the index in requestid.Refusals
)

// applyOnce applies a command that has an ID, unless an earlier attempt was applied or might have been.
func (b *batch) applyOnce(c *Command) (Outcome, error) {
	if b.next.Format < requestsFormat {
		return refuse(fault.NotCapable), nil
	}
	log, since := b.next.core.requests, c.ID.Since
	if record, found := log.Find(c.ID.key); found {
		o, err := b.repeat(c, record)
		o.Recalled = o.Refusal != fault.RequestIDReused
		return o, err
	}
	start, end := log.Bounds()
	otherHistory := since.History != 0 && since.History != RequestsOf(b.next).End.History
	rolledBack := since.Offset > end // all members have returned to older disks
	if otherHistory || rolledBack || since.Offset < start {
		return refuse(fault.AttemptTooOld), nil
	}

	before := b.keys.Revision()
	b.recording, b.facts = true, b.facts[:0]
	o, err := kinds[c.Kind].apply(b, c.Encoded)
	leavesRecord := b.recording
	b.recording = false

	result := resultUnchanged
	switch refusal := slices.Index(requestid.Refusals, o.Refusal); {
	case refusal >= 0:
		result = resultRefused + refusal
	case o.Refusal != nil || err != nil || !leavesRecord:
		return o, err
	case b.keys.Revision() > before:
		result = resultChanged
	}
	record := binary.BigEndian.AppendUint64(make([]byte, 0, 64), c.ID.digest)
	record = binary.AppendUvarint(append(record, byte(result)), uint64(b.keys.Revision()))
	log.Add(c.ID.key, append(record, b.facts...))
	o.Recorded = true
	return o, nil
}

// recordFact adds a number to the record of the current command, if that has an ID. A replay reads the facts in the
// same order.
func (b *batch) recordFact(n int64) {
	if b.recording {
		b.facts = binary.AppendUvarint(b.facts, uint64(n))
	}
}

// recordFlag is recordFact for 1 or 0.
func (b *batch) recordFlag(set bool) {
	if b.recording {
		b.facts = appendFlag(b.facts, set)
	}
}

// recordBranches records which branch a transaction takes, and then those of its nested transactions.
func (b *batch) recordBranches(p *resolvedTxn) {
	if p == nil || !b.recording {
		return
	}
	b.recordFlag(p.succeeded)
	for _, nested := range p.nested {
		b.recordBranches(nested)
	}
}

// repeat returns the outcome of the attempt that has left a record. It changes nothing.
func (b *batch) repeat(c *Command, record []byte) (Outcome, error) {
	digest, result := binary.BigEndian.Uint64(record), record[8]
	switch {
	case digest != c.ID.digest:
		return refuse(fault.RequestIDReused), nil
	case result >= resultRefused:
		return refuse(requestid.Refusals[result-resultRefused]), nil
	case !b.needsOutcomes:
		return Outcome{Repeated: true}, nil
	}
	response, err := replays[c.Kind](newReplay(b, result == resultChanged, record[9:]), c.Encoded)
	if fault.Of(err) != nil {
		// This is not a refusal, which all members would have to agree on (S3).
		return Outcome{Repeated: true, Unchanged: result == resultUnchanged}, nil
	}
	return Outcome{Repeated: true, Response: response}, err
}

func (b *batch) expireRequests(encoded []byte) (Outcome, error) {
	if len(encoded) != 8 {
		return refuse(fault.Malformed), nil
	}

	b.next.core.requests.Truncate(&b.rows, binary.BigEndian.Uint64(encoded))

	return Outcome{}, nil
}
