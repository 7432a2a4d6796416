// Package heartbeatpb extends etcd's watch stream with heartbeats. docs/decisions/0032-heartbeat.md explains them.
package heartbeatpb

import (
	"time"

	"google.golang.org/protobuf/proto"
)

const (
	// RequestBytesMax limits the size of a Request. It allows for about a thousand instances of services.
	RequestBytesMax = 256 << 10

	// QueuedInterval is the time between two responses to a client that waits for an admission slot.
	QueuedInterval = 10 * time.Second
)

// Append adds the extension to an encoded WatchRequest or WatchResponse.
func (x *Extension) Append(message []byte) []byte {
	message, _ = proto.MarshalOptions{}.MarshalAppend(message, x) // only text that is not UTF-8 could fail
	return message
}

// AddTo sets the extension of a WatchRequest or WatchResponse.
func (x *Extension) AddTo(m proto.Message) { m.ProtoReflect().SetUnknown(x.Append(nil)) }

// Of returns the extension of a WatchRequest or WatchResponse, or nil.
func Of(m proto.Message) *Extension { return Parse(m.ProtoReflect().GetUnknown()) }

// Parse returns the extension of an encoded message. It returns nil if the message is empty or malformed. An oversized
// request loses its holdings, so that none of them is confirmed.
func Parse(message []byte) *Extension {
	const envelopeBytes = 16
	if len(message) == 0 {
		return nil
	}
	if len(message) > RequestBytesMax+envelopeBytes {
		return &Extension{Request: new(Request)}
	}
	x := new(Extension)
	if proto.Unmarshal(message, x) != nil {
		return nil
	}
	return x
}

// Confirms reports whether the response exists, and is not declined.
func (x *Response) Confirms() bool { return x != nil && !x.Declined }

// Bytes returns an upper bound of what the holding adds to the size of a Request.
func (x *Holding) Bytes() int {
	const tagAndLength = 4
	return tagAndLength + proto.Size(x)
}
