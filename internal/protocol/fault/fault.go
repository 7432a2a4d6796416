// Package fault lists all errors that a client may receive, with their gRPC codes and texts. Most texts are those of
// etcd byte for byte, since clients compare them. A fault is the refusal of a request rather than a failure of the
// server, and it is not logged.
package fault

import (
	"errors"
	"fmt"
)

// Code is a gRPC status code. It is defined here so that the packages below api do not import
// gRPC.
type Code uint32

const (
	Canceled           Code = 1
	Unknown            Code = 2
	InvalidArgument    Code = 3
	DeadlineExceeded   Code = 4
	NotFound           Code = 5
	PermissionDenied   Code = 7
	ResourceExhausted  Code = 8
	FailedPrecondition Code = 9
	OutOfRange         Code = 11
	Unimplemented      Code = 12
	Unavailable        Code = 14
	DataLoss           Code = 15
	Unauthenticated    Code = 16
)

// Fault is an error that a client may receive. Each exists once,
// except those with a name in their text: compare it with errors.Is.
type Fault struct {
	Code Code
	Text string
}

// Error returns the text that the client receives.
func (f *Fault) Error() string { return f.Text }

// Of returns the fault that err is or wraps, or nil.
func Of(err error) *Fault {
	f, _ := errors.AsType[*Fault](err)
	return f
}

func row(code Code, text string) *Fault {
	f := &Fault{Code: code, Text: text}
	All = append(All, f)
	return f
}

// All contains all faults in the order of this file.
var All []*Fault

// Keys, ranges and transactions.
var (
	EmptyKey          = row(InvalidArgument, "etcdserver: key is not provided")
	KeyNotFound       = row(InvalidArgument, "etcdserver: key not found")
	ValueProvided     = row(InvalidArgument, "etcdserver: value is provided")
	LeaseProvided     = row(InvalidArgument, "etcdserver: lease is provided")
	TooManyOps        = row(InvalidArgument, "etcdserver: too many operations in txn request")
	DuplicateKey      = row(InvalidArgument, "etcdserver: duplicate key given in txn request")
	InvalidSortOption = row(InvalidArgument, "etcdserver: invalid sort option")
	RequestTooLarge   = row(InvalidArgument, "etcdserver: request is too large")
	Malformed         = row(InvalidArgument, "kvorum: malformed request")                          // not etcd's: a command of the log cannot be decoded
	TreeRefused       = row(FailedPrecondition, "kvorum: the hierarchy of keys does not allow it") // not etcd's: v2 clients receive the details in state.TreeError
	PathTooDeep       = row(InvalidArgument, "kvorum: the path has more than 64 levels: use a shorter one, or delete one above it")
	TxnTooCostly      = row(InvalidArgument, "kvorum: the transaction compares or reads too many keys: split it, or give it smaller ranges")
	InvalidClientAPI  = row(InvalidArgument, "etcdserver: invalid client api version")
	Compacted         = row(OutOfRange, "etcdserver: mvcc: required revision has been compacted")
	FutureRevision    = row(OutOfRange, "etcdserver: mvcc: required revision is a future revision")
	NoSpace           = row(ResourceExhausted, "etcdserver: mvcc: database space exceeded")
	StreamSort        = row(Unimplemented, "RangeStream does not support custom sort orders")
	StreamRevisions   = row(Unimplemented, "RangeStream does not support revision filters")
)

// Memory.
var (
	TooMuchMemory = row(ResourceExhausted,
		"kvorum: the request needs more memory than the member allows: read or delete fewer keys at a time")
	LargeRevisionGone = row(Unavailable, "kvorum: a large revision was compacted while it was sent: resume the watch")
	ResponseLost      = row(Unknown, "kvorum: the request was executed, but its response is too large to deliver")
	LeaseTooLarge     = row(ResourceExhausted,
		"kvorum: the lease has more keys than the member can delete at once: use several leases")
)

// Request IDs.
var (
	RequestIDReused = row(InvalidArgument,
		"kvorum: the idempotency key was already used for a different request: use a new key for each request")
	InvalidPosition = row(InvalidArgument, "kvorum: kvorum-position must be a value that a health check has returned")
	AttemptTooOld   = row(Unavailable,
		"kvorum: this attempt was not executed, because the record of an earlier attempt may have expired")
	ResponseGone = row(FailedPrecondition,
		"kvorum: the write was applied by an earlier attempt, but its response cannot be reproduced: read the keys instead")
	UnchangedResponseGone = row(FailedPrecondition,
		"kvorum: an earlier attempt of this transaction changed nothing, and its response cannot be reproduced: send it with a new idempotency key")
)

// Administrative records.
var (
	TooManyRecords = row(FailedPrecondition, "kvorum: quotas, suspensions and revocations exceed 16 MiB: delete some")
	TooManyQuotas  = row(FailedPrecondition, "kvorum: at most 10000 prefixes can have a quota")
	LeaseQuota     = row(ResourceExhausted, "kvorum: the user has reached its quota of leases: revoke some, or raise it")
	WatcherQuota   = row(ResourceExhausted, "kvorum: the user has reached its quota of watchers: cancel some, or raise it")
	UserSuspended  = row(PermissionDenied, "kvorum: the user is suspended: an administrator can resume it")
	RootSuspended  = row(InvalidArgument, "kvorum: the user root cannot be suspended")
	UserWasDeleted = row(PermissionDenied,
		"kvorum: the client certificate was issued before its user was deleted: issue a new one")
)

// QuotasOverlap returns the refusal of quotas for two prefixes of which one begins with the other.
func QuotasOverlap(outer, inner string) *Fault {
	return &Fault{FailedPrecondition,
		fmt.Sprintf("kvorum: quotas cannot overlap: %q contains %q: delete the existing one first", outer, inner)}
}

// Leases.
var (
	LeaseNotFound    = row(NotFound, "etcdserver: requested lease not found")
	LeaseExists      = row(FailedPrecondition, "etcdserver: lease already exists")
	LeaseTTLTooLarge = row(OutOfRange, "etcdserver: too large lease TTL")
	NotPrimary       = row(Unknown, "not a primary lessor")
)

// Watches, locks and elections.
var (
	WatchCanceled    = row(Canceled, "etcdserver: watch canceled")
	NoElectionLeader = row(Unknown, "election: no leader")
	NotElected       = row(Unknown, "election: not leader")
	LeaderMissing    = row(Unknown, "\"leader\" field must be provided")
	SessionExpired   = row(Unknown, "mutex: session is expired")
)

// Members.
var (
	MemberURLs         = row(InvalidArgument, "etcdserver: given member URLs are invalid")
	MemberURLsClear    = row(InvalidArgument, "kvorum: the members of this cluster use TLS among each other: start the new one with the command that 'kvorum join-token' prints, or give https URLs")
	MemberNotFound     = row(NotFound, "etcdserver: member not found")
	MemberExists       = row(FailedPrecondition, "etcdserver: member ID already exist")
	PeerURLExists      = row(FailedPrecondition, "etcdserver: Peer URLs already exists")
	NotEnoughStarted   = row(Unknown, "etcdserver: re-configuration failed due to not enough started members") // etcd returns the error value of its client here, which gRPC sends as Unknown
	NotLearner         = row(FailedPrecondition, "etcdserver: can only promote a learner member")
	LearnerNotReady    = row(FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader")
	TooManyLearners    = row(FailedPrecondition, "etcdserver: too many learner members in cluster")
	WitnessExists      = row(FailedPrecondition, "kvorum: the cluster has a witness already: remove it first if it is lost")
	LastWithData       = row(FailedPrecondition, "kvorum: this is the last voter with data besides a witness: remove the witness first")
	OthersBehind       = row(FailedPrecondition, "kvorum: no other member has all data, and a witness never has: add a member, or wait until one has caught up")
	ReplicaPromotion   = row(FailedPrecondition, "kvorum: cannot promote a read replica: see 'kvorum rejoin --help'")
	ClusterIDMismatch  = row(FailedPrecondition, "etcdserver: cluster ID mismatch")
	LearnerUnsupported = row(FailedPrecondition, "etcdserver: rpc not supported for learner")
	BadTransferee      = row(FailedPrecondition, "etcdserver: bad leader transferee")
	NotLeader          = row(FailedPrecondition, "etcdserver: not leader")
	NotCapable         = row(FailedPrecondition, "etcdserver: not capable")
	MembersTooOld      = row(FailedPrecondition, "etcdserver: not capable: some members run a version that does not know this request: upgrade all members first")
)

// Users, roles and tokens.
var (
	UserEmpty            = row(InvalidArgument, "etcdserver: user name is empty")
	RoleEmpty            = row(InvalidArgument, "etcdserver: role name is empty")
	AuthFailed           = row(InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
	PermissionNotGiven   = row(InvalidArgument, "etcdserver: permission not given")
	InvalidAuthMgmt      = row(InvalidArgument, "etcdserver: invalid auth management")
	AuthOldRevision      = row(InvalidArgument, "etcdserver: revision of auth store is old")
	RootUserNotExist     = row(FailedPrecondition, "etcdserver: root user does not exist")
	RootRoleNotExist     = row(FailedPrecondition, "etcdserver: root user does not have root role")
	UserExists           = row(FailedPrecondition, "etcdserver: user name already exists")
	UserNotFound         = row(FailedPrecondition, "etcdserver: user name not found")
	RoleExists           = row(FailedPrecondition, "etcdserver: role name already exists")
	RoleNotFound         = row(FailedPrecondition, "etcdserver: role name not found")
	RoleNotGranted       = row(FailedPrecondition, "etcdserver: role is not granted to the user")
	PermissionNotGranted = row(FailedPrecondition, "etcdserver: permission is not granted to the role")
	AuthNotEnabled       = row(FailedPrecondition, "etcdserver: authentication is not enabled")
	PermissionRefused    = row(PermissionDenied, "etcdserver: permission denied")
	InvalidAuthToken     = row(Unauthenticated, "etcdserver: invalid auth token")
	PasswordTooLong      = row(Unknown, "bcrypt: password length exceeds 72 bytes")
	NoPasswordUser       = row(Unknown, "auth: authentication failed, password was given for no password user")
)

// The cluster as a whole.
var (
	TooManyRequests         = row(Unknown, "etcdserver: too many requests") // Unknown for the same reason as NotEnoughStarted
	NoLeader                = row(Unavailable, "etcdserver: no leader")
	LeaderChanged           = row(Unavailable, "etcdserver: leader changed")
	Stopped                 = row(Unavailable, "etcdserver: server stopped")
	Timeout                 = row(Unavailable, "etcdserver: request timed out")
	TimeoutLeaderFail       = row(Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")
	TimeoutConnectionLost   = row(Unavailable, "etcdserver: request timed out, possibly due to connection lost")
	TimeoutWaitAppliedIndex = row(Unavailable, "etcdserver: request timed out, waiting for the applied index took too long")
	ReplicaStale            = row(Unavailable, "kvorum: this read replica is not up to date: use another member")
	Recovering              = row(Unavailable, "kvorum: this member is starting and has not caught up yet: retry, or use another member")
	HandedBack              = row(Unavailable, "there is no connection available") // not executed: etcd's Go client repeats even a write after this text
	Unhealthy               = row(Unavailable, "etcdserver: unhealthy cluster")
	Corrupt                 = row(DataLoss, "etcdserver: corrupt cluster")
	RequestCanceled         = row(Canceled, "etcdserver: request canceled")
	RequestDeadline         = row(DeadlineExceeded, "etcdserver: context deadline exceeded")
)

// Clusters that follow another one.
var (
	NotFollowing   = row(FailedPrecondition, "kvorum: this cluster does not follow another one")
	NotEmpty       = row(FailedPrecondition, "kvorum: this cluster has data of its own and cannot follow another one: remove --follow, or begin with empty data directories")
	FollowConflict = row(FailedPrecondition, "kvorum: the state has changed since the request was made")
)

// ReadOnly returns the refusal of writes by a cluster that follows another one at some URLs.
func ReadOnly(source string) *Fault {
	return &Fault{FailedPrecondition, "kvorum: this cluster follows " + source + " and accepts no writes: write there, or make this cluster independent with \"kvorum follow promote\""}
}

// Incomplete returns the refusal of reads during the copy of another cluster.
func Incomplete(source string) *Fault {
	return &Fault{Unavailable, "kvorum: this cluster is still copying " + source}
}

// Versions.
var (
	DowngradeFormat     = row(InvalidArgument, "etcdserver: wrong downgrade target version format")
	DowngradeTarget     = row(InvalidArgument, "etcdserver: invalid downgrade target version")
	DowngradeNoVersion  = row(FailedPrecondition, "etcdserver: cluster version not found during downgrade")
	DowngradeInProgress = row(FailedPrecondition, "etcdserver: cluster has a downgrade job in progress")
	DowngradeAction     = row(Unknown, "etcdserver: unknown method")
)
