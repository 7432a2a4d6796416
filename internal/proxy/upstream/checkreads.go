package upstream

import (
	"cmp"
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

const (
	checkTimeoutMin = 1500 * time.Millisecond
	checkTimeoutMax = 6 * time.Second
)

// checkReads sends the reads of checks, and derives their timeout from the fastest member.
//
// A slow leader delays the reads of all members. With a fixed timeout, the proxy would take that for an outage, and stop the renewals
// and watches of its clients, although the cluster serves them. So a read continues after its check has failed. If it then succeeds,
// and no other one was faster, the next checks get more time.
type checkReads struct {
	running sync.WaitGroup // they end when the connection is closed

	mu struct {
		sync.Mutex
		fastest time.Duration // of the reads that have succeeded since nextTimeout; 0 if none has

		// The pending reads share this context. It is nil before the first of them.
		ctx    context.Context
		cancel context.CancelFunc
	}
}

// nextTimeout returns the timeout for a new round of checks.
func (c *checkReads) nextTimeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	timeout := min(max(3*c.mu.fastest, checkTimeoutMin), checkTimeoutMax)
	c.mu.fastest = 0
	return timeout
}

// endRound cancels the remaining reads if one has succeeded, since only the fastest matters.
func (c *checkReads) endRound() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.fastest != 0 && c.mu.ctx != nil {
		c.mu.cancel()
		c.mu.ctx = nil
	}
}

func (c *checkReads) sharedContext() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.ctx == nil {
		c.mu.ctx, c.mu.cancel = context.WithCancel(context.Background())
	}
	return c.mu.ctx
}

func (c *checkReads) record(took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.fastest = min(cmp.Or(c.mu.fastest, took), took)
}

// send starts a read at an endpoint, and waits for its result until ctx ends.
func (c *checkReads) send(ctx context.Context, conn grpc.ClientConnInterface, e *failover.Endpoint) (*pb.RangeResponse, error) {
	var response *pb.RangeResponse
	shared, result := c.sharedContext(), make(chan error, 1)
	c.running.Go(func() {
		ctx, cancel := context.WithTimeout(shared, checkTimeoutMax)
		defer cancel()
		// The member must not seem unhealthy because the calls of clients fill the connection.
		ctx = metadata.AppendToOutgoingContext(failover.Pin(ctx, e), extension.UrgentHeader, "true")
		began := time.Now()
		r, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("health"), KeysOnly: true}, grpc.WaitForReady(true))
		if err == nil || needsLogin(err) {
			c.record(time.Since(began))
		}
		response = r
		result <- err
	})
	select {
	case err := <-result:
		return response, err
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}

// needsLogin reports whether a member has rejected a check for its lack of credentials.
func needsLogin(err error) bool {
	code := status.Code(err)
	return code == codes.PermissionDenied || code == codes.Unauthenticated || code == codes.InvalidArgument
}
