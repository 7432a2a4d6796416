package extension

// This file declares every gRPC header and trailer whose name begins with "kvorum-". Each comment begins with the sender and the
// receiver. A server is a member or a proxy, and a proxy is also a client of the members. etcd ignores all of these headers, and
// sends none. Where a comment does not describe the value, only the presence counts.

// Headers of any call.
const (
	// ClusterHeader (client to member) has the history ID that a request expects. It is also an HTTP header, which a response has
	// if the request was rejected for that reason.
	ClusterHeader = "kvorum-expected-history"

	// UrgentHeader (client to server) admits a call as a lease renewal is admitted, so that other calls cannot crowd it out. A
	// client gains no more by it than by a second connection.
	UrgentHeader = "kvorum-urgent"

	// HandBackHeader (client to member) says whether the client retries a call on another member if this one does not execute it:
	// "true" or "false". Only the last value is used.
	HandBackHeader = "kvorum-hand-back"

	// ResponseMemoryHeader (proxy or JSON gateway to member) has the memory that the sender has for one response, in bytes.
	ResponseMemoryHeader = "kvorum-response-memory"
)

// Headers of writes. Package requestid defines the request ID, whose own header has a standard name. The first four are also HTTP
// headers.
const (
	// PositionHeader (client to member) has a requestid.Position, which is the same in every attempt of a write. The client learns
	// it from a server, in the trailer of a health check with the same name.
	PositionHeader = "kvorum-position"

	// ResultHeader (server to client) says that the request ID was honored. Its value is requestid.Executed or requestid.Repeated.
	ResultHeader = "kvorum-idempotency"

	// ScopeHeader (server to client) accompanies ResultHeader. It has the history of a requestid.Position, and so changes when the
	// cluster loses all records of requests. A client without a position can thus tell whether a result covers its earlier attempts.
	ScopeHeader = "kvorum-idempotency-scope"

	// RepetitionHeader (client to server) marks a call that may follow an attempt whose response was lost. Only a call that would
	// otherwise wait before it writes needs it.
	RepetitionHeader = "kvorum-repetition"

	// ReserveHeader (client to member) lets a write exceed the quota of its prefix by a small reserve.
	ReserveHeader = "kvorum-quota-reserve"
)

// Headers of a health check.
const (
	// ConfirmHeader (client to member) makes the check wait until a quorum has confirmed the member's leader. Clients send it before
	// a write that takes no request ID.
	ConfirmHeader = "kvorum-confirm"

	// CaughtUpHeader (client to member) makes the check fail while the member catches up after a start, a freeze or a partition. At
	// other times it needs no quorum.
	CaughtUpHeader = "kvorum-caught-up"
)

// Trailers of a health check.
const (
	// LineageTrailer (member to client) has the member's encoded lineage.
	LineageTrailer = "kvorum-lineage-bin"

	// LeaderTrailer (member to client) is present if the member is the leader.
	LeaderTrailer = "kvorum-leader"

	// ProxyTrailer (proxy to client) is present if the server is a proxy.
	ProxyTrailer = "kvorum-proxy"

	// IntervalTrailer (server to client) has the interval of a heartbeatpb.Offer, as a decimal number.
	IntervalTrailer = "kvorum-interval-ms"
)

// Headers and trailers of single methods.
const (
	// CallStreamHeader (server to client) accepts a call stream; see package callwire.
	CallStreamHeader = "kvorum-call-stream"

	// ExpiringHeader (client to member) asks Range which keys have a TTL of the v2 API; see ExpiringSet.
	ExpiringHeader = "kvorum-expiring"

	// TxnLeaseHeader (client to member) asks Txn to grant a lease. It has the TTL in seconds; see WithTxnLease.
	TxnLeaseHeader = "kvorum-grant"

	// HeartbeatHeader (client to server) asks Watch for a heartbeatpb.Offer. Such a stream may also receive progress notifications
	// that it has not requested.
	HeartbeatHeader = "kvorum-heartbeat"

	// FailoverHeader (client to member) marks a LeaseKeepAlive stream whose client fails over. A member that is cut off ends such a
	// stream early.
	FailoverHeader = "kvorum-fails-over"

	// ReproducibleHeader (client to member) makes Snapshot omit the time at which the file was taken, so that two snapshots of one
	// state are equal.
	ReproducibleHeader = "kvorum-reproducible"

	// ClipHeader (client to server) asks RoleGet to narrow the permissions that extend beyond a proxy's namespace, instead of
	// omitting them.
	ClipHeader = "kvorum-clip-permissions"

	// WholeTrailer (server to client) is in the response to a request with ClipHeader if it omits no permission.
	WholeTrailer = "kvorum-whole-permissions"
)
