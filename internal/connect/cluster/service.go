package cluster

import (
	"context"
	"time"
)

const (
	// positionTimeout limits the wait for a position. A load balancer without HTTP/2 may never pass one on.
	positionTimeout = time.Second

	// lackMemory is how long a client uses HTTP after a server has lacked a gRPC service.
	lackMemory = 10 * time.Second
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
