// Package queuepb has the messages with which members and proxies pass the work of a queue to the leader.
package queuepb

import "github.com/kvorum/kvorum/fault"

// MarkersHeader is the gRPC metadata of a transaction that contains encoded Markers. The member proposes them in the same entry,
// before the transaction. It honors the header only in its own calls.
const MarkersHeader = "kvorum-markers-bin"

// ErrUnmarked reports that a job was not added, because its marker must be sent first, for example since it is a repetition.
// No client receives it.
var ErrUnmarked = &fault.Fault{Code: fault.FailedPrecondition, Text: "kvorum: the request ID of the job needs a write of its own"}
