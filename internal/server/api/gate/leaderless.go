package gate

import (
	"context"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

// leaderless ends streams when this member has known no leader for some time, if
// their clients require a leader. The clients then connect to another member.
type leaderless struct {
	// Immutable.
	status  func() memberinfo.Status
	timeout time.Duration

	mu struct {
		sync.Mutex
		streams map[*context.CancelCauseFunc]struct{}
		stop    chan struct{} // ends watchLeader, which runs while there are streams
		stopped chan struct{}
	}
}

// checks is how often the leader is checked during the timeout.
const checks = 6

func newLeaderless(status func() memberinfo.Status, timeout time.Duration) *leaderless {
	l := &leaderless{status: status, timeout: timeout}
	l.mu.streams = map[*context.CancelCauseFunc]struct{}{}
	return l
}

// guard returns the context of a stream, which ends with fault.NoLeader if the client
// requires a leader and there is none. The caller calls done when the stream has
// ended.
func (l *leaderless) guard(ctx context.Context) (_ context.Context, done func()) {
	if !requiresLeader(ctx) {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.streams[&cancel] = struct{}{}
	if len(l.mu.streams) == 1 {
		l.mu.stop, l.mu.stopped = make(chan struct{}), make(chan struct{})
		go l.watchLeader(l.mu.stop, l.mu.stopped)
	}
	return ctx, func() {
		cancel(nil)
		l.leave(&cancel)
	}
}

func (l *leaderless) leave(cancel *context.CancelCauseFunc) {
	l.mu.Lock()
	delete(l.mu.streams, cancel)
	stop, stopped := l.mu.stop, l.mu.stopped
	last := len(l.mu.streams) == 0
	if last {
		close(stop)
	}
	l.mu.Unlock()
	if last {
		<-stopped
	}
}

func (l *leaderless) watchLeader(stop <-chan struct{}, stopped chan<- struct{}) {
	defer close(stopped)
	tick := time.NewTicker(l.timeout / checks)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		if s := l.status(); s.Leader == 0 && !s.Removed && time.Since(s.LeaderLost) >= l.timeout {
			l.endAll()
		}
	}
}

func (l *leaderless) endAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for cancel := range l.mu.streams {
		(*cancel)(fault.NoLeader)
	}
}
