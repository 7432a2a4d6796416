package listen

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// This file decides how long a member or proxy that is stopping waits for its calls.
//
// A call that ends by itself, such as a write or a large list, gets the request timeout: its client may be unable to
// repeat it. Waiting that long for every connection would slow down most shutdowns, because a request for a lock may
// never end, and neither may the connection of a frozen client. Those get only DrainGrace.

// DrainGrace is the time in which clients can read their last responses, and close their connections.
const DrainGrace = 600 * time.Millisecond

// modulesTimeout limits AwaitModules. A claim takes longer only if the cluster is overloaded or has no leader.
const modulesTimeout = 500 * time.Millisecond

// AwaitModules waits briefly for stopped to be closed, which happens when the modules have finished their work in progress.
//
// It must precede Run, from whose start the server fails health checks, and rejects the calls of its own handlers. A worker
// abandons its take after such a check. If that take has no request ID, its claim could then be neither delivered nor undone.
// Nor could the waiter for a lock remove its entry.
func AwaitModules(stopped <-chan struct{}) {
	select {
	case <-stopped:
	case <-time.After(modulesTimeout):
	}
}

// EndsByItself reports whether the calls of a gRPC method end without an action of any client.
func EndsByItself(method string) bool {
	if strings.HasPrefix(method, "/kvorum.queue.") {
		return true
	}
	return strings.HasPrefix(method, "/etcdserverpb.") &&
		method != pb.Watch_Watch_FullMethodName && method != pb.Lease_LeaseKeepAlive_FullMethodName
}

// Drain calls stop, which waits for connections to close until its context ends. That context ends when busy has been
// false for DrainGrace, or after the timeout. Drain reports whether stop returned before that.
func Drain(timeout time.Duration, busy func() bool, stop func(context.Context)) (inTime bool) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	stopped := make(chan bool)
	go func() {
		stop(ctx)
		stopped <- ctx.Err() == nil
	}()
	poll := time.NewTicker(DrainGrace / 12)
	defer poll.Stop()
	for lastBusy := time.Now(); ; {
		select {
		case inTime = <-stopped:
			return inTime
		case <-poll.C:
		}
		if busy() {
			lastBusy = time.Now()
		} else if time.Since(lastBusy) >= DrainGrace {
			cancel()
		}
	}
}
