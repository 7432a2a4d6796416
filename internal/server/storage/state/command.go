package state

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/wire"
)

// Kind is the kind of a command and determines the message that it carries. The
// numbers are stored in logs: they never change, and none is used twice.
//
// A new kind also needs a row in kinds.
type Kind byte

const (
	Put         Kind = 1 // etcdserverpb.PutRequest
	DeleteRange Kind = 2 // etcdserverpb.DeleteRangeRequest
	Txn         Kind = 3 // etcdserverpb.TxnRequest
	Compact     Kind = 4 // etcdserverpb.CompactionRequest
	Alarm       Kind = 5 // etcdserverpb.AlarmRequest
	Publish     Kind = 6 // etcdserverpb.Member: name and client URLs of a member that has started

	// All but MemberUpdate change raft's configuration: see Entry.Configuration.
	MemberAdd     Kind = 7  // commandpb.MemberAddRequest
	MemberRemove  Kind = 8  // etcdserverpb.MemberRemoveRequest
	MemberUpdate  Kind = 9  // etcdserverpb.MemberUpdateRequest
	MemberPromote Kind = 10 // etcdserverpb.MemberPromoteRequest

	LeaseGrant      Kind = 11 // etcdserverpb.LeaseGrantRequest, with an id
	LeaseRevoke     Kind = 12 // etcdserverpb.LeaseRevokeRequest
	LeaseExpire     Kind = 13 // commandpb.LeaseExpireRequest
	LeaseCheckpoint Kind = 14 // etcdserverpb.LeaseCheckpointRequest; a remaining TTL of 0 is the whole TTL

	Tree        Kind = 15 // TreeRequest, which encodes itself
	RaiseFormat Kind = 16 // FormatRequest, which encodes itself
	Auth        Kind = 17 // commandpb.AuthRequest

	FollowSource Kind = 18 // commandpb.FollowRequest
	Timestamp    Kind = 19 // commandpb.TimestampRequest
	Downgrade    Kind = 20 // etcdserverpb.DowngradeRequest

	WitnessAdd    Kind = 21 // commandpb.MemberAddRequest; like MemberAdd, it changes raft's configuration
	SetHistory    Kind = 22 // HistoryRequest, which encodes itself
	FollowHistory Kind = 23 // the history ID of the cluster that this one follows, 16 bytes
	Administer    Kind = 24 // commandpb.AdminRequest
	ReplicaAdd    Kind = 25 // commandpb.MemberAddRequest; like MemberAdd, it changes raft's configuration

	ExpireRequests Kind = 26 // the offset before which the records of request IDs are dropped, 8 bytes, big endian
	OwnPassword    Kind = 27 // commandpb.AuthChange, of which only the password hash is used

	// This package exports no further names, so later kinds have their numbers in an internal one.
	enqueueKind Kind = queueplan.EnqueueKind
	claimKind   Kind = queueplan.ClaimKind
	addKind     Kind = queueplan.AddKind
	advanceKind Kind = queueplan.AdvanceKind
)

// Trace is the kind of a command that is never applied: it is refused in every format, and
// changes nothing. The version that knows only format 1 ends when it reads one, so there must
// be none before format 2. It follows a command whose call is traced, so that all
// members learn the trace; see package tracing.
const Trace Kind = 254

// kindTerm is the first byte of a command that is valid in one term only.
const kindTerm Kind = 255

// kindID is the first byte of an encoded RequestID.
const kindID Kind = 253

// Principal is the user on whose behalf a command is proposed. The zero value is a
// client without a user.
type Principal struct {
	User     string
	Revision uint64 // auth revision at which the user was authenticated
}

// Cluster is the principal of the commands that members propose by themselves. No
// client has it, since only a user comes with a revision. Versions of kvorum that do
// not know it ignore all principals.
var Cluster = Principal{Revision: 1}

// Command is a request to change the state. It is encoded as
//
//	kind 1 | revision of the principal uvarint | length of the user uvarint | user | request
//
// If it has a term, it begins with kindTerm 1 | term uvarint. If it has an ID, that
// precedes the kind. The request is the message as a client sent it: a put goes
// from the client's frame to the log without being decoded and encoded again.
type Command struct {
	Kind      Kind
	Principal Principal

	// Term is the term of the leader that decided on this command, for example
	// because a lease has expired. The command is refused if its entry has
	// another term: by then a new leader may have decided otherwise. 0 means any
	// term.
	Term Term

	Request proto.Message

	// Encoded is the encoded request. If set, Request is ignored. The bytes may
	// be invalid; the command is then refused when it is applied.
	Encoded []byte

	ID RequestID // see Identify
}

// Append appends the encoded command.
func (c Command) Append(dst []byte) ([]byte, error) {
	if c.Term != 0 {
		dst = append(dst, byte(kindTerm))
		dst = binary.AppendUvarint(dst, uint64(c.Term))
	}
	if c.ID.key != 0 {
		dst = c.ID.append(dst)
	}
	dst = append(dst, byte(c.Kind))
	dst = binary.AppendUvarint(dst, c.Principal.Revision)
	dst = binary.AppendUvarint(dst, uint64(len(c.Principal.User)))
	dst = append(dst, c.Principal.User...)
	if c.Encoded != nil {
		return append(dst, c.Encoded...), nil
	}
	dst, err := wire.Append(dst, c.Request)
	if err != nil {
		return nil, fmt.Errorf("state: encode command: %w", err)
	}
	return dst, nil
}

// HeaderBytes returns the size of the encoded command without its request.
func (c Command) HeaderBytes() int {
	user := len(c.Principal.User)
	size := 1 + protowire.SizeVarint(c.Principal.Revision) + protowire.SizeBytes(user)
	if c.Term != 0 {
		size += 1 + protowire.SizeVarint(uint64(c.Term))
	}
	if c.ID.key != 0 {
		size += requestIDBytes
	}
	return size
}

// IsTxn reports whether an encoded command is a transaction of a client, or plans one.
func IsTxn(encoded []byte) bool {
	if hasID(encoded) {
		encoded = encoded[requestIDBytes:]
	}
	return len(encoded) > 0 && (Kind(encoded[0]) == Txn || (Kind(encoded[0]) >= enqueueKind && Kind(encoded[0]) <= advanceKind))
}

// hasID reports whether b begins with an ID and a kind that may have one. Otherwise kindID is an unknown kind.
func hasID(b []byte) bool {
	return len(b) > requestIDBytes && Kind(b[0]) == kindID && Kind(b[requestIDBytes]).TakesID() && parseRequestID(b).key != 0
}

// TraceOf returns the span in a command of the kind Trace.
func TraceOf(encoded []byte) (span []byte, ok bool) {
	if len(encoded) == 0 || Kind(encoded[0]) != Trace {
		return nil, false
	}
	c, ok := parseCommand(encoded)
	return c.Encoded, ok
}

// parseCommand decodes a command except for its request. Encoded is a part of b.
func parseCommand(b []byte) (c Command, ok bool) {
	if len(b) == 0 {
		return c, false
	}
	if Kind(b[0]) == kindTerm {
		term, n := binary.Uvarint(b[1:])
		if n <= 0 || term == 0 || len(b) == 1+n {
			return c, false
		}
		c.Term, b = Term(term), b[1+n:]
	}
	if hasID(b) {
		c.ID, b = parseRequestID(b), b[requestIDBytes:]
	}
	c.Kind, b = Kind(b[0]), b[1:]
	revision, n := binary.Uvarint(b)
	if n <= 0 {
		return c, false
	}
	b = b[n:]
	length, n := binary.Uvarint(b)
	if n <= 0 || length > uint64(len(b)-n) {
		return c, false
	}
	b = b[n:]
	c.Principal = Principal{User: string(b[:length]), Revision: revision}
	c.Encoded = b[length:]
	return c, true
}
