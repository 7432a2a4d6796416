package state

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
)

// A rule holds all decisions about one kind of command. No field has a default: a test rejects a row with a zero
// value. The first five fields are part of the format, so they never change once a version is released.
type rule struct {
	// format is the first format with this kind. Before it, the command is refused even by members that support it,
	// because they would otherwise diverge from those that do not.
	format uint32

	// access returns the refusal of a principal that may not propose this kind at all.
	access func(Access) error

	apply func(b *batch, request []byte) (Outcome, error)

	// witness says whether a witness applies the command, whose outcome must then depend only on what a witness stores.
	witness witnessRule

	// readOnly says whether the command is applied while the cluster follows another one, or its writes are suspended.
	readOnly readOnlyRule

	// leases returns the leases that a request may create or delete. See AffectedLeases.
	leases func(request []byte) (ids []LeaseID, all bool)

	class Class  // decides how the command is admitted before it is proposed
	label string // the value of the label "type" in etcd_server_request_duration_seconds
}

type witnessRule int

const (
	witnessSkips witnessRule = iota + 1
	witnessApplies
)

type readOnlyRule int

const (
	readOnlyRefuses readOnlyRule = iota + 1
	readOnlyApplies
	readOnlyAppliesOwn // only commands of the principal Cluster, such as the publication of a token key
)

// Class is the purpose of a kind of command. It decides which limits apply before the command is proposed.
type Class int

// The classes of commands.
const (
	ChangesKeys   Class = iota + 1 // waits in its client's window, and counts in the write latency
	ChangesLeases                  // waits in its client's window
	Administers                    // never waits in a window
	Repairs                        // never waits in a window, and is admitted during alarms, since it may end them
)

// unlabeled is the label of the kinds that etcd's metrics do not distinguish.
const unlabeled = "unknown"

// kinds has a row for each kind of command except Trace. Commands without a row are refused.
var kinds = [256]rule{
	// Keys.
	Put: {
		format: firstFormat, access: byRequest, apply: (*batch).put,
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "Put",
	},
	DeleteRange: {
		format: firstFormat, access: byRequest, apply: decoded((*batch).deleteRange),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "DeleteRange",
	},
	Txn: {
		format: firstFormat, access: byRequest, apply: (*batch).encodedTxn,
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "Txn",
	},
	Tree: {
		format: firstFormat, access: byRequest, apply: (*batch).changeTree,
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: unlabeled,
	},
	Compact: {
		format: firstFormat, access: Access.Maintain, apply: decoded((*batch).compact),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: Administers, label: "Compaction",
	},

	// Queues.
	enqueueKind: {
		format: queueFormat, access: byRequest, apply: decoded((*batch).enqueue),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "Txn",
	},
	claimKind: {
		format: queueFormat, access: byRequest, apply: decoded((*batch).claim),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "Txn",
	},
	addKind: {
		format: addFormat, access: byRequest, apply: decoded((*batch).addJobs),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "Txn",
	},
	advanceKind: {
		format: addFormat, access: byRequest, apply: decoded((*batch).advance),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: ChangesKeys, label: "Txn",
	},

	// Leases.
	LeaseGrant: {
		format: firstFormat, access: Access.User, apply: decoded((*batch).grantLease),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: grantedLease, class: ChangesLeases, label: "LeaseGrant",
	},
	LeaseRevoke: {
		format: firstFormat, access: byRequest, apply: decoded((*batch).revokeLease),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: revokedLease, class: ChangesLeases, label: "LeaseRevoke",
	},
	LeaseExpire: {
		format: firstFormat, access: clusterOnly, apply: decoded((*batch).expireLeases),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: expiredLeases, class: Administers, label: unlabeled,
	},
	LeaseCheckpoint: {
		format: firstFormat, access: clusterOnly, apply: decoded((*batch).checkpointLeases),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: Administers, label: unlabeled,
	},

	// Members.
	Publish: {
		format: firstFormat, access: clusterOnly, apply: decoded((*batch).publish),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: noLease, class: Administers, label: unlabeled,
	},
	MemberAdd: {
		format: firstFormat, access: Access.Root, apply: decoded((*batch).addMember),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Repairs, label: unlabeled,
	},
	WitnessAdd: {
		format: witnessFormat, access: Access.Root, apply: decoded((*batch).addWitness),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Repairs, label: unlabeled,
	},
	ReplicaAdd: {
		format: replicaFormat, access: Access.Root, apply: decoded((*batch).addReplica),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Repairs, label: unlabeled,
	},
	MemberRemove: {
		format: firstFormat, access: Access.Root, apply: decoded((*batch).removeMember),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Repairs, label: unlabeled,
	},
	MemberUpdate: {
		format: firstFormat, access: Access.Root, apply: decoded((*batch).updateMember),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Repairs, label: unlabeled,
	},
	MemberPromote: {
		format: firstFormat, access: Access.Root, apply: decoded((*batch).promoteMember),
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Repairs, label: unlabeled,
	},

	// Users, roles and administrative records.
	Auth: {
		format: authFormat, access: Access.Root, apply: decoded((*batch).changeAuth),
		witness: witnessSkips, readOnly: readOnlyAppliesOwn, leases: noLease, class: Administers, label: unlabeled,
	},
	OwnPassword: {
		format: requestsFormat, access: Access.User, apply: decoded((*batch).changeOwnPassword),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: noLease, class: Administers, label: unlabeled,
	},
	Administer: {
		format: adminFormat, access: Access.Root, apply: decoded((*batch).administer),
		witness: witnessSkips, readOnly: readOnlyRefuses, leases: anyLease, class: Administers, label: unlabeled,
	},

	// The cluster.
	Alarm: {
		format: firstFormat, access: byRequest, apply: decoded((*batch).alarm),
		witness: witnessSkips, readOnly: readOnlyApplies, leases: noLease, class: Repairs, label: "Alarm",
	},
	RaiseFormat: {
		format: firstFormat, access: clusterOnly, apply: (*batch).raiseFormat,
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Administers, label: unlabeled,
	},
	Downgrade: {
		format: timelineFormat, access: Access.Root, apply: decoded((*batch).downgrade),
		witness: witnessSkips, readOnly: readOnlyApplies, leases: anyLease, class: Administers, label: unlabeled,
	},
	Timestamp: {
		format: timelineFormat, access: clusterOnly, apply: decoded((*batch).timestamp),
		witness: witnessSkips, readOnly: readOnlyApplies, leases: noLease, class: Administers, label: unlabeled,
	},
	SetHistory: {
		format: historyFormat, access: clusterOnly, apply: (*batch).setHistory,
		witness: witnessApplies, readOnly: readOnlyApplies, leases: anyLease, class: Administers, label: unlabeled,
	},
	ExpireRequests: {
		format: requestsFormat, access: clusterOnly, apply: (*batch).expireRequests,
		witness: witnessSkips, readOnly: readOnlyApplies, leases: noLease, class: Administers, label: unlabeled,
	},

	// Following another cluster.
	FollowSource: {
		format: followFormat, access: clusterOnly, apply: decoded((*batch).applyFollow),
		witness: witnessSkips, readOnly: readOnlyApplies, leases: anyLease, class: Administers, label: unlabeled,
	},
	FollowHistory: {
		format: historyFormat, access: clusterOnly, apply: (*batch).followHistory,
		witness: witnessSkips, readOnly: readOnlyApplies, leases: anyLease, class: Administers, label: unlabeled,
	},
}

// byRequest is the access of a kind whose apply function checks the rights, because they depend on the request.
func byRequest(Access) error { return nil }

// clusterOnly is the access of a kind that only members propose.
func clusterOnly(Access) error { return fault.PermissionRefused }

// decoded returns an apply function that decodes its request first, and refuses invalid bytes.
func decoded[T any, M interface {
	*T
	proto.Message
}](apply func(*batch, M) (Outcome, error)) func(*batch, []byte) (Outcome, error) {
	return func(b *batch, request []byte) (Outcome, error) {
		m := M(new(T))
		if !wire.Decode(request, m) {
			return refuse(fault.Malformed), nil
		}
		return apply(b, m)
	}
}

// existsIn reports whether a kind of command exists in a format.
func (k Kind) existsIn(format uint32) bool { return kinds[k].format != 0 && kinds[k].format <= format }

// Class returns the class of a kind of command, or 0 if the kind does not exist.
func (k Kind) Class() Class { return kinds[k].class }

// Label returns the name of a kind of command in etcd's metrics.
func (k Kind) Label() string { return cmp.Or(kinds[k].label, unlabeled) }
