package resume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The reasons with which servers reject a probe.
const (
	ordered   = "etcdserver: mvcc: required revision has been compacted"
	unordered = "mvcc: watcher range is empty"
	ignored   = ""
)

// server is one watch stream of a server at revision 50, which responds to requests until it is frozen.
type server struct {
	pb.Watch_WatchClient
	ctx       context.Context
	reason    string
	responses chan *pb.WatchResponse // nil breaks the stream

	mu         sync.Mutex
	opened     time.Time
	frozen     bool
	cutOff     bool
	noProgress bool    // as if a watcher were reading history
	starts     []int64 // of the watchers
	notifies   []int64 // the IDs of those that have asked for notifications
	progresses int
}

func newServer(reason string) *server {
	return &server{reason: reason, responses: make(chan *pb.WatchResponse, 100)}
}

func (s *server) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *server) Send(r *pb.WatchRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch create := r.GetCreateRequest(); {
	case s.frozen:
	case create.GetStartRevision() < 0:
		rejection := created(noID, 50)
		rejection.Canceled, rejection.CancelReason = true, s.reason
		s.responses <- rejection
	case create != nil:
		s.starts = append(s.starts, create.StartRevision)
		s.responses <- created(create.WatchId, 50)
		if create.ProgressNotify {
			s.notifies = append(s.notifies, create.WatchId)
		}
	case r.GetProgressRequest() != nil:
		s.progresses++
		if !s.noProgress && s.reason != ignored {
			s.responses <- notification(noID, 50)
		}
	}
	return nil
}

func (s *server) Recv() (*pb.WatchResponse, error) {
	select {
	case r := <-s.responses:
		if r != nil {
			return r, nil
		}
		return nil, status.Error(codes.Unavailable, "broken")
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

// watchAt watches from revision 5, at one server after the other. stop returns what the caller has received.
func watchAt(t *testing.T, o Options, servers ...*server) (_ *Stream, stop func() ([]*pb.WatchResponse, error)) {
	o.Resumes = func(err error) bool { return status.Code(err) == codes.Unavailable }
	o.Open = func(ctx context.Context) (pb.Watch_WatchClient, error) {
		if len(servers) == 0 {
			return nil, errors.New("no further server")
		}
		next := servers[0]
		servers = servers[1:]
		if next.cutOff && requiresLeader(ctx) {
			servers = slices.Insert(servers, 0, next)
			return nil, rpctypes.ErrGRPCNoLeader
		}
		next.locked(func() { next.ctx, next.opened = ctx, time.Now() })
		return next, nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	s := Watch(ctx, o)
	s.Add(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: 5})
	var (
		all     []*pb.WatchResponse
		err     error
		running sync.WaitGroup
	)
	running.Go(func() { all, err = drain(s) })
	synctest.Wait()
	return s, func() ([]*pb.WatchResponse, error) {
		synctest.Wait()
		cancel()
		running.Wait()
		return all, err
	}
}

func TestOrderingOf_RecognizesEachServer(t *testing.T) {
	for server, tt := range map[string]struct {
		reason   string
		revision int64
		want     Ordering
	}{
		"kvorum and etcd 3.7":       {ordered, 1, Ordered},
		"etcd 3.4.23":               {unordered, 1, Unordered},
		"the same, with a password": {rpctypes.ErrGRPCPermissionDenied.Error(), 1, Unordered},
		"the proxy of etcd 3.4":     {"", 0, Ignored},
		"the proxy of etcd 3.7":     {ordered, 0, Ignored},
	} {
		if got := OrderingOf(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: tt.revision}, CancelReason: tt.reason}); got != tt.want {
			t.Errorf("%s: got %v, want %v", server, got, tt.want)
		}
	}
}

func TestStream_TrustsProgressOnlyIfItsServerOrdersIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Behind a balancer, each connection may reach another kind of server.
		servers := []*server{newServer(unordered), newServer(ignored), newServer(ordered), newServer(unordered)}
		s, stop := watchAt(t, Options{Transparent: true}, servers...)
		s.Send(Progress())
		for _, current := range servers[:3] {
			time.Sleep(time.Minute)
			current.responses <- nil
		}
		time.Sleep(time.Minute)
		got, err := stop()
		if len(got) != 2 || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v and %v, want the confirmation and only the requested notification", got, err)
		}
		for i, want := range []int64{5, 4, 4, 51} { // after an older server, it overlaps by one revision
			if !slices.Equal(servers[i].starts, []int64{want}) {
				t.Errorf("at server %d, the watch started at %v, want %d", i, servers[i].starts, want)
			}
		}
		for i, want := range map[int]int{0: 1, 1: 0, 3: 0} {
			if servers[i].progresses != want {
				t.Errorf("server %d received %d progress requests, want %d", i, servers[i].progresses, want)
			}
		}
	})
}

func TestStream_AdvancesAnIdleWatcherAfterACompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newServer(ordered), newServer(ordered)
		_, stop := watchAt(t, Options{Transparent: true}, first, second)
		for _, id := range first.notifies {
			first.responses <- notification(id, 40)
		}
		first.responses <- nil
		time.Sleep(time.Second)
		if got, _ := stop(); len(got) != 1 {
			t.Errorf("got %v, want only the confirmation", got)
		}
		if !slices.Equal(second.starts, []int64{40}) {
			t.Errorf("the watch resumed at %v, want the compacted revision", second.starts)
		}
	})
}

func TestStream_RepeatsAProgressRequestAtTheNextServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := newServer(ordered)
		first.noProgress = true
		s, stop := watchAt(t, Options{Transparent: true}, first, newServer(ordered))
		s.Send(Progress())
		first.responses <- nil
		time.Sleep(time.Second)
		if got, _ := stop(); len(got) != 2 || got[1].WatchId != noID {
			t.Errorf("got %v, want the confirmation and the notification", got)
		}
	})
}

func TestStream_ReplacesOnlyASilentConnection(t *testing.T) {
	for _, reason := range []string{ordered, unordered, ignored} {
		for _, noProgress := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				servers := []*server{newServer(reason), newServer(reason), newServer(reason)}
				servers[0].noProgress = noProgress
				_, stop := watchAt(t, Options{}, servers...)
				var frozen []time.Time
				for _, s := range servers[:2] {
					time.Sleep(time.Minute)
					s.locked(func() { s.frozen = true })
					frozen = append(frozen, time.Now())
				}
				time.Sleep(time.Minute)
				_, _ = stop()
				for i, at := range frozen {
					if took := servers[i+1].opened.Sub(at); took <= 0 || took > 7*time.Second {
						t.Errorf("%q: the connection was replaced %v after freeze %d", reason, took, i)
					}
				}
			})
		}
	}
}

func TestStream_LeavesAMemberWithoutALeaderDespiteItsNotifications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cutOff, working := newServer(ordered), newServer(ordered)
		cutOff.cutOff = true
		_, stop := watchAt(t, Options{Transparent: true}, cutOff, working)
		for range 20 {
			time.Sleep(tick / 2)
			cutOff.locked(func() {
				for _, id := range cutOff.notifies {
					cutOff.responses <- notification(id, 50)
				}
			})
		}
		if got, _ := stop(); len(got) != 1 || len(working.starts) != 1 {
			t.Errorf("got %v, and the watch started at %v with a leader", got, working.starts)
		}
	})
}

func TestStream_PrefersAMemberWithALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cutOff, working := newServer(ordered), newServer(ordered)
		cutOff.cutOff = true
		_, stop := watchAt(t, Options{Transparent: true}, cutOff, working)
		time.Sleep(time.Minute)
		if got, err := stop(); len(got) != 1 || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v and %v, want only the confirmation", got, err)
		}
		if len(cutOff.starts) != 1 || len(working.starts) != 1 || !requiresLeader(working.ctx) {
			t.Errorf("the watch started at %v without a leader, and at %v with one", cutOff.starts, working.starts)
		}
	})
}

func TestStream_OutlastsAResponseThatTakesLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		servers := []*server{newServer(ordered), newServer(ordered), newServer(ordered)}
		for _, s := range servers {
			s.frozen = true // responses to further requests wait behind the large one
			s.responses <- created(1, 50)
		}
		_, stop := watchAt(t, Options{}, servers...)
		time.Sleep((6 + 12 + 20) * time.Second)
		for revision := range int64(3) {
			servers[2].responses <- event(1, 5+revision, false)
			time.Sleep(20 * time.Second)
		}
		if got, err := stop(); len(got) != 4 || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v and %v, want the confirmation and three events", got, err)
		}
	})
}

func TestStream_IgnoresProgressFromBeforeAWatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newServer(ordered), newServer(ordered)
		first.noProgress = true
		s, stop := watchAt(t, Options{Transparent: true}, first, second)
		s.Send(Progress())
		synctest.Wait()
		s.Add(&pb.WatchCreateRequest{Key: []byte("l"), StartRevision: 7})
		synctest.Wait()
		first.responses <- notification(noID, 50)
		first.responses <- nil
		time.Sleep(time.Second)
		_, _ = stop()
		if !slices.Equal(second.starts, []int64{5, 7}) {
			t.Errorf("the watches resumed at %v", second.starts)
		}
	})
}

func TestStream_MatchesConfirmationsInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proxy := newServer(ordered)
		proxy.frozen = true
		s, stop := watchAt(t, Options{}, proxy)
		second := s.Add(&pb.WatchCreateRequest{Key: []byte("l")})
		for _, r := range []*pb.WatchResponse{created(2, 50), created(1, 50), event(2, 51, false)} {
			proxy.responses <- r
		}
		if got, _ := stop(); len(got) != 3 || got[0].WatchId != second || got[2].WatchId != second {
			t.Errorf("got %v, want the event for watcher %d", got, second)
		}
	})
}

func TestStream_LogsInAfterAChangeOfAuthentication(t *testing.T) {
	for _, cause := range []error{rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCAuthOldRevision, ErrTokenExpired} {
		for _, logsIn := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				first, second := newServer(ordered), newServer(ordered)
				_, stop := watchAt(t, Options{LogsIn: logsIn}, first, second)
				first.responses <- &pb.WatchResponse{WatchId: 1, Canceled: true, CancelReason: cause.Error()}
				time.Sleep(time.Second)
				got, err := stop()
				if len(got) != 1 || errors.Is(err, cause) == logsIn || (len(second.starts) == 1) != logsIn {
					t.Errorf("%v, LogsIn %v: got %v and %v, and resumed at %v", cause, logsIn, got, err, second.starts)
				}
			})
		}
	}
}
