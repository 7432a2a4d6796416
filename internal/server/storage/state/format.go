package state

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// A format is the set of rules by which entries are applied. It belongs to the
// replicated state, so all members apply an entry by the same rules, whatever
// version they run. A cluster starts with format 1, and the leader proposes a
// RaiseFormat for each further one. Formats are never lowered.
//
// Code that would change the result of an entry checks the format in force:
//
//	if b.next.Format >= limitsFormat { ... }
//
// A version refuses tables and snapshots of formats that it does not support.
const (
	firstFormat = 1

	// limitsFormat limits the cost of a transaction, and validates alarms.
	limitsFormat = 2

	// authFormat adds users and roles.
	authFormat = 3

	// followFormat adds following another cluster. A follower rejects writes when they are applied.
	followFormat = 4

	// timelineFormat records when and by whom revisions were made, and adds Downgrade.
	timelineFormat = 5

	// originsFormat records who raised an alarm and at which index a lease was granted. It also permits alarms
	// without a member, lets two members exchange their addresses, and keeps the end of a permission as it was given.
	originsFormat = 6

	// witnessFormat adds the witness. Rights to change the members are checked only before the proposal.
	witnessFormat = 7

	// historyFormat adds SetHistory, which gives all members the history ID, and FollowHistory.
	historyFormat = 8

	// adminFormat adds administrative records and the owners of leases, and refuses all commands of deleted users.
	// A v2 write no longer adds a marker to a directory that other keys imply, and may ask for no markers at all.
	adminFormat = 9

	// replicaFormat adds read replicas.
	replicaFormat = 9

	// requestsFormat adds request IDs and OwnPassword.
	requestsFormat = 10

	// queueFormat adds the commands of queues, and so makes package queueplan part of the format.
	queueFormat = 11

	// addFormat replaces those commands: one adds all jobs of a request, and one may acknowledge a job before it claims another.
	addFormat = 12

	// ServingFormat is the oldest format in which a member serves clients. Every version that may run beside this one
	// supports it, so a leader raises older data to it without asking the members. Only code that applies entries has
	// to know the earlier formats.
	ServingFormat = queueFormat

	// Format is the newest format that this version supports.
	Format = 12
)

// Supports reports whether a kind of command exists in the format in force.
func (v *View) Supports(k Kind) bool { return k.existsIn(v.Format) }

// FormatRequest is the request of RaiseFormat. It is encoded as the format, 4
// bytes, and the ids of the members, 8 bytes each, all big endian.
type FormatRequest struct {
	Format uint32 // one more than the format in force

	// Members are all members of the cluster in the order of their ids. Above
	// ServingFormat, each has confirmed that it supports the format. If a member
	// was added since, the request is refused.
	Members []MemberID
}

// Append appends the encoded request.
func (q FormatRequest) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, q.Format)
	for _, id := range q.Members {
		dst = binary.BigEndian.AppendUint64(dst, uint64(id))
	}
	return dst
}

func parseFormatRequest(b []byte) (q FormatRequest, ok bool) {
	if len(b) < 4 || (len(b)-4)%8 != 0 {
		return q, false
	}
	q.Format = binary.BigEndian.Uint32(b)
	for id := range slices.Chunk(b[4:], 8) {
		q.Members = append(q.Members, MemberID(binary.BigEndian.Uint64(id)))
	}
	return q, true
}

// Supported reports whether this version can apply an encoded command. The only
// one that it cannot is a RaiseFormat to a newer format. Applying that stops the
// member, so it must not enter the log.
func Supported(command []byte) bool {
	c, ok := parseCommand(command)
	if !ok || c.Kind != RaiseFormat {
		return true
	}
	q, ok := parseFormatRequest(c.Encoded)
	return !ok || q.Format <= Format
}

func (b *batch) raiseFormat(encoded []byte) (Outcome, error) {
	q, ok := parseFormatRequest(encoded)
	if !ok {
		return refuse(fault.Malformed), nil
	}
	same := func(id MemberID, m Member) bool { return id == m.ID }
	if q.Format != b.next.Format+1 || !slices.EqualFunc(q.Members, b.next.Members(), same) {
		return refuse(fault.NotCapable), nil
	}
	if q.Format > Format {
		// A newer version has put this entry into the log (see Supported). If
		// this member refused it, its state would differ from then on.
		return Outcome{}, NewerFormatError(q.Format)
	}

	b.next.Format = q.Format
	b.rows.Set(identityKey, identity{b.next.Format, b.next.Cluster}.append(nil))

	return Outcome{}, nil
}

// NewerFormatError is the format of data that only newer versions can read.
type NewerFormatError uint32

func (e NewerFormatError) Error() string {
	return fmt.Sprintf("the data is of format %d, written by a newer version; this one reads up to %d: install the newer version", uint32(e), Format)
}
