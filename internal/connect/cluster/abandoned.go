package cluster

import (
	"context"
	"fmt"
	"sync"

	"google.golang.org/grpc/metadata"
)

// abandonedWatchers tracks the watchers whose context has ended before their confirmation.
//
// Those stay in etcd's client library, which creates the watchers of a stream one at a time. During an outage, a program that
// retries with a timeout would accumulate them without limit, and each would delay the recovery by a round trip. So a new watcher
// waits for an abandoned one here instead, where it can give up without leaving anything behind.
type abandonedWatchers struct {
	mu     sync.Mutex
	latest map[string]chan struct{} // by streamOf; closed at the confirmation
}

// streamOf identifies the stream of a watcher. The library opens one for each set of headers.
func streamOf(ctx context.Context) string {
	headers, _ := metadata.FromOutgoingContext(ctx)
	return fmt.Sprint(map[string][]string(headers))
}

// wait blocks while the stream has an abandoned watcher. It returns false if ctx has ended.
func (a *abandonedWatchers) wait(ctx context.Context) bool {
	a.mu.Lock()
	confirmed := a.latest[streamOf(ctx)]
	a.mu.Unlock()
	if confirmed != nil {
		select {
		case <-confirmed:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// add records a watcher, unless it is already confirmed.
func (a *abandonedWatchers) add(ctx context.Context, confirmed chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	select {
	case <-confirmed:
	default:
		a.latest[streamOf(ctx)] = confirmed
	}
}

// confirm closes the channel of any watcher whose creation has succeeded or failed.
func (a *abandonedWatchers) confirm(ctx context.Context, confirmed chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	close(confirmed)
	if stream := streamOf(ctx); a.latest[stream] == confirmed {
		delete(a.latest, stream)
	}
}
