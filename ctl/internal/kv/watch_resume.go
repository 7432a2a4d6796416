package kv

import (
	"context"
	"errors"
	"iter"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/client/failover"
)

// A member without a leader ends the watches that require one, and the client library does not resume those. But that
// member may only be starting or cut off, so the watch must continue on another one while the cluster has a quorum.

// resumableWatch starts a watch, and returns its responses. If it ends with rpctypes.ErrNoLeader and mayResume returns
// true, it continues without missing or repeating an event.
func resumableWatch(
	ctx context.Context, watcher clientv3.Watcher, request watchRequest, mayResume func() bool,
) iter.Seq[clientv3.WatchResponse] {
	next := clientv3.OpGet(request.key, request.opts...).Rev() // the first unseen revision; 0 if unknown
	open := func() clientv3.WatchChan {
		opts := append(slices.Clip(request.opts), clientv3.WithRev(next), clientv3.WithCreatedNotify())
		return watcher.Watch(ctx, request.key, opts...)
	}
	responses := open()
	return func(yield func(clientv3.WatchResponse) bool) {
		var retry failover.Backoff
		for {
			r, more := <-responses
			if !more {
				return
			}
			if errors.Is(r.Err(), rpctypes.ErrNoLeader) && mayResume() {
				retry.Wait(ctx)
				responses = open()
				continue
			}
			next = revisionAfter(r, next)
			if r.Created && !r.Canceled {
				continue // the user has not asked for it
			}
			if !yield(r) {
				return
			}
		}
	}
}

// revisionAfter returns the revision at which a watch continues after a response, given the one before it.
func revisionAfter(r clientv3.WatchResponse, next int64) int64 {
	switch {
	case len(r.Events) > 0:
		return r.Events[len(r.Events)-1].Kv.ModRevision + 1
	case r.Created && next == 0, r.IsProgressNotify():
		return max(next, r.Header.GetRevision()+1)
	}
	return next
}

// hasQuorum reports whether any member confirms a read of a key within --command-timeout.
func hasQuorum(ctx context.Context, s *cli.Session, key string) bool {
	// The read does not require a leader as the watch does, so it outlasts an election.
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, nil), s.Timeout)
	defer cancel()
	_, err := s.Get(ctx, key, clientv3.WithCountOnly())
	return err == nil
}
