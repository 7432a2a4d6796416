package cluster

import (
	"context"
	"time"
)

const (
	// positionTimeout limits the wait for a position. A load balancer without HTTP/2 may never pass one on.
	positionTimeout = 250 * time.Millisecond

	// lackMemory is how long a client uses HTTP after a server has lacked a gRPC service.
	lackMemory = 10 * time.Second

	// longPollsMax leaves room for other calls where a connection is limited to 100 streams, the least that RFC 9113 recommends.
	longPollsMax = 64
)

// PrefersGRPC reports whether a request that has both a gRPC method of kvorum's own and an HTTP route should use the former. A position
// shows that gRPC reaches the cluster, and that this is not etcd.
func (c *Conn) PrefersGRPC(ctx context.Context) bool {
	if at := c.lackedService.Load(); at != nil && time.Since(*at) < lackMemory {
		return false
	}
	return c.Position(ctx).History != 0
}

// NoteLackOfService records that a server has rejected such a method as unimplemented.
func (c *Conn) NoteLackOfService() { c.lackedService.Store(new(time.Now())) }

// AdmitLongPoll reports whether another gRPC call may wait for an event. If so, the caller must call end after it.
//
// Load balancers limit the streams of a connection, nginx to 128 by default, and gRPC opens no second one. Beyond that limit, all
// calls of the client would queue behind those that wait, including its renewals and health checks.
func (c *Conn) AdmitLongPoll() (end func(), ok bool) {
	end = func() { c.longPolls.Add(-1) }
	if c.longPolls.Add(1) > longPollsMax {
		end()
		return nil, false
	}
	return end, true
}
