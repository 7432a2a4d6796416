package resume

import (
	"errors"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// Keepalive pings do not show that a watch works, because an HTTP/2 balancer responds to them for a frozen member. So
// a monitor sends requests on a silent stream itself, and closes the connection if they have no response.
//
// It counts ticks instead of reading the clock, so a suspended process does not blame its server. It counts them only
// while Recv waits for the server, so a slow caller does not either.
const (
	tick = time.Second

	// The ticks of silence after which the monitor acts. A probe follows the progress request, because a server does not
	// respond to that while a watcher reads history or starts in the future.
	requestTicks, probeTicks, silentTicks = 3, 4, 6

	// trackTicks is the interval of progress requests on a busy stream. Without them, an idle watcher would resume at the
	// revision of its last event, which may have been compacted.
	trackTicks = 10
)

// ErrSilent breaks a connection whose server does not respond.
var ErrSilent = status.Error(codes.Unavailable, "the server does not respond on the watch stream")

// A member that is cut off from the others still responds, but has no new events. So a stream requires a leader even
// if its caller does not. If it finds none for leaderSearch, it connects without that condition, and searches again
// whenever that connection is idle. The notifications of single watchers do not count, since any member sends them.
const leaderSearch = time.Second

var errSearchLeader = errors.New("the stream searches for a member with a leader")

// meteredStream measures the silence of a stream.
type meteredStream struct {
	pb.Watch_WatchClient
	waiting atomic.Bool  // the stream is being opened, or Recv is running
	silence atomic.Int64 // ticks of the current wait
	idle    atomic.Int64 // like silence, but it continues after the notification of a single watcher
	waited  int64        // ticks of the last wait; owned by the caller of Recv
}

func (m *meteredStream) Recv() (*pb.WatchResponse, error) {
	m.waiting.Store(true)
	r, err := m.Watch_WatchClient.Recv()
	m.waiting.Store(false)
	m.waited = m.silence.Swap(0)
	if len(r.GetEvents()) > 0 || r.GetCreated() || r.GetWatchId() == noID {
		m.idle.Store(0)
	}
	return r, err
}

// monitor sends the stream's own requests, and ends the connection if it stays silent.
func (s *Stream) monitor(c *connection) {
	timer := time.NewTimer(tick)
	defer timer.Stop()
	for untracked := 1; ; untracked++ {
		select {
		case <-timer.C:
		case <-c.ctx.Done():
			return
		}
		s.mu.Lock()
		// Heartbeats break the silence and advance the watchers, so the stream then sends no requests of its own.
		timer.Reset(max(tick, s.mu.heartbeats.interval.Duration()*3/2))
		if s.mu.heartbeats.confirmed {
			s.mu.heartbeats.confirmed, untracked = false, 0
		}
		var silence, idle int64
		if c.stream.waiting.Load() && len(s.mu.all) > 0 {
			silence, idle = c.stream.silence.Add(1), c.stream.idle.Add(1)
		} else {
			c.stream.silence.Store(0)
		}
		switch {
		case silence >= s.timeoutTicks.Load():
			c.cancel(ErrSilent)
		case idle >= requestTicks && c.leaderless && len(s.mu.creating) == 0 && s.mu.connected:
			c.cancel(errSearchLeader)
		case silence == probeTicks:
			s.mu.probe()
		case s.mu.wantsProgress && !s.options.Transparent, silence == requestTicks, untracked >= trackTicks:
			s.mu.hidesProgress = s.options.Transparent && !s.mu.wantsProgress
			s.mu.requestProgress()
			untracked = 0
		}
		if len(s.mu.queue) > 0 {
			wake.Up(s.wake)
		}
		s.mu.Unlock()
	}
}

// A large response on a slow link looks like silence too, and would be requested again for ever. So the timeout
// doubles whenever a server that has responded goes silent, and afterwards follows the time that responses take.

func (s *Stream) extendTimeout() { s.timeoutTicks.Store(2 * s.timeoutTicks.Load()) }

func (s *Stream) adjustTimeout(r *pb.WatchResponse, waited int64) {
	switch {
	case len(r.Events) > 0 && waited > requestTicks:
		s.timeoutTicks.Store(2 * waited)
	case len(r.Events) > 0, waited >= requestTicks:
		s.timeoutTicks.Store(silentTicks)
	}
}
