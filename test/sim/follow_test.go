//go:build process

package sim

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/standby"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// follower makes a simulated cluster follow another one, the source. Both have faults, and so
// has the connection between them.
//
// Package standby and etcd's client library are the real ones. They have goroutines, which run in
// a bubble of testing/synctest: each time that the simulation has advanced by a step, it
// lets them run until all of them wait, for the time or for a call. Calls are collected, sorted
// and then made by the simulation, so a seed repeats a run.
type follower struct {
	w, source *world
	seed      uint64
	random    *rand.Rand
	config    standby.Options
	following map[*member]*standby.Follower // of running processes

	reached  time.Duration // time in the bubble
	replies  []*call       // that their callers have not received
	watches  []*watchOfSource
	cut      bool  // there is no connection between the clusters
	promoted int64 // revision, or 0

	mu struct {
		sync.Mutex
		calls []*call // that were not made yet
		over  bool
	}
}

// step is how far the simulation may advance before goroutines run.
const step = time.Millisecond

// call is a call from a goroutine to the simulation.
type call struct {
	key  string // determines the order of simultaneous calls
	do   func(finish func(error))
	err  error
	done chan struct{}
}

// call lets the simulation call do, and waits until that has called finish, or until ctx ends.
func (f *follower) call(ctx context.Context, key string, do func(finish func(error))) error {
	c := &call{key: key, do: do, done: make(chan struct{})}
	f.mu.Lock()
	over := f.mu.over
	f.mu.calls = append(f.mu.calls, c)
	f.mu.Unlock()
	if over {
		return fault.Stopped
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// advance lets the goroutines run up to the time of the simulation.
func (f *follower) advance() {
	if f.w.now-f.reached < step {
		return
	}
	time.Sleep(f.w.now - f.reached)
	synctest.Wait() // for goroutines whose timers fire at the same instant: they may cancel a watch
	f.reached = f.w.now
	f.watches = slices.DeleteFunc(f.watches, func(c *watchOfSource) bool { return !c.sendEvents() })
	for {
		for _, c := range f.replies {
			close(c.done)
		}
		f.replies = nil
		synctest.Wait()
		f.mu.Lock()
		calls := f.mu.calls
		f.mu.calls = nil
		f.mu.Unlock()
		if len(calls) == 0 {
			return
		}
		slices.SortStableFunc(calls, func(a, b *call) int { return cmp.Compare(a.key, b.key) })
		for _, c := range calls {
			f.w.note("call of a follower", uint64(len(c.key)), 0, 0)
			c.do(func(err error) {
				c.err = err
				f.replies = append(f.replies, c)
			})
		}
	}
}

// start is called when a member of the following cluster has started.
func (f *follower) start(m *member) {
	config, process := f.config, fmt.Sprint(m.id, " ", m.run, " ")
	config.NewClient = func(c clientv3.Config) (*clientv3.Client, error) { return f.newClient(process, c) }
	one := standby.New(config, followingMember{f, m, m.state, m.run})
	f.following[m] = one
	ctx, leadership := m.ctx, m.leadership
	go func() { _ = leadership.Run(ctx, one.Run) }() // returns when ctx ends
}

// followingMember implements standby.Member for one process.
type followingMember struct {
	f       *follower
	m       *member
	machine *state.Machine
	run     int
}

func (a followingMember) View() *state.View { return a.machine.View() }

// do runs a coroutine of the process, which must call finish.
func (a followingMember) do(ctx context.Context, key string, do func() error) error {
	return a.f.call(ctx, fmt.Sprint(a.m.id, key), func(finish func(error)) {
		if a.m.run != a.run {
			finish(fault.Stopped)
			return
		}
		a.m.startCoroutine(func() { finish(do()) })
	})
}

func (a followingMember) Propose(ctx context.Context, command []byte) (out state.Outcome, err error) {
	err = a.do(ctx, "propose"+string(command), func() (err error) {
		if a.m.ctx.Err() != nil {
			return fault.Stopped
		}
		out, err = a.m.propose(command)
		return err
	})
	return out, err
}

// propose proposes a command that is no operation of a client, and waits for its outcome.
func (m *member) propose(command []byte) (state.Outcome, error) {
	proposal := m.step.Propose(append(make([]byte, numberBytes), command...))
	m.scheduleRound()
	m.await(m.ctx, func() bool { _, _, there := proposal.Outcome(); return there })
	if m.ctx.Err() != nil {
		return state.Outcome{}, fault.Stopped
	}
	out, err, _ := proposal.Outcome()
	return out, err
}

func (a followingMember) Barrier(ctx context.Context) error {
	return a.do(ctx, "barrier", func() error { return leaderCluster{a.m}.Barrier(a.m.ctx) })
}

func (a followingMember) CallLeader(ctx context.Context, method string, body []byte, _ func(context.Context, []byte) ([]byte, error)) ([]byte, error) {
	var leader *standby.Follower
	err := a.do(ctx, method, func() error {
		m := a.f.w.member(a.m.r.Status().Leader)
		if m == nil || !m.up || m.paused || a.f.w.network.cut[link{a.m.id, m.id}] {
			return fault.Timeout
		}
		leader = a.f.following[m]
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case method == standby.CallPromote:
		return leader.HandlePromote(ctx, body)
	}
	return leader.HandleStatus(ctx, body)
}

// sourceClient answers the calls of a client of the source. Its endpoints are the ids of members.
type sourceClient struct {
	f         *follower
	process   string // that uses it: two may make the same call at the same time
	endpoints []string
}

func (f *follower) newClient(process string, c clientv3.Config) (*clientv3.Client, error) {
	s := sourceClient{f, process, c.Endpoints}
	c.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(s.unary), grpc.WithChainStreamInterceptor(s.stream)}
	c.BackoffJitterFraction = 1e-12 // a random one would not follow from the seed
	client, err := clientv3.New(c)
	if err == nil {
		err = client.Watcher.Close()
		client.Watcher = s
	}
	return client, err
}

var errLost = status.Error(codes.Unavailable, "connection lost")

// member returns a random member of the source to which the client is connected.
func (s sourceClient) member(random *rand.Rand) *member {
	id, err := strconv.ParseUint(s.endpoints[random.IntN(len(s.endpoints))], 10, 64)
	if err != nil {
		s.f.w.fail("%v", err)
	}
	return s.f.source.member(id)
}

// ask calls a member after a while, and call may block like a coroutine. Member and time follow from the request: two
// goroutines may make the same one at the same time, and these have no order.
func (s sourceClient) ask(request string, finish func(error), call func(m *member) error) {
	hash := fnv.New64a()
	hash.Write([]byte(s.process + request))
	random := rand.New(rand.NewPCG(s.f.seed^hash.Sum64(), uint64(s.f.source.now)))
	f, m := s.f, s.member(random)
	f.source.after(time.Duration(random.IntN(5000))*time.Microsecond, func() {
		if f.cut || !m.up {
			finish(errLost)
			return
		}
		ctx := m.ctx
		m.startCoroutine(func() {
			err := ctx.Err()
			if err == nil {
				err = call(m)
			}
			if ctx.Err() != nil || f.cut {
				err = errLost
			}
			finish(err)
		})
	})
}

func (s sourceClient) unary(ctx context.Context, method string, request, response any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	encoded, err := proto.Marshal(request.(proto.Message))
	if err != nil {
		return err
	}
	var reply proto.Message
	err = s.f.call(ctx, s.process+method+string(encoded), func(finish func(error)) {
		if q, ok := request.(*pb.AlarmRequest); ok {
			reply = &pb.AlarmResponse{}
			s.stopWrites(q, finish)
			return
		}
		s.ask(method+string(encoded), finish, func(m *member) (err error) {
			if _, any := request.(*pb.LeaseLeasesRequest); !any {
				if err := (leaderCluster{m}).Barrier(m.ctx); err != nil {
					return errLost
				}
			}
			reply, err = m.respond(request)
			return err
		})
	})
	if err == nil {
		proto.Merge(response.(proto.Message), reply)
	}
	return err
}

func (m *member) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: uint64(cluster), Revision: int64(m.state.View().Revision)}
}

// answer answers a request of a follower.
func (m *member) respond(request any) (proto.Message, error) {
	v := m.state.View()
	switch q := request.(type) {
	case *pb.RangeRequest:
		if q.Revision != 0 && q.Revision < int64(v.Compacted) {
			return nil, rpctypes.ErrGRPCCompacted
		}
		return &pb.RangeResponse{Header: m.header()}, nil
	case *pb.LeaseLeasesRequest:
		r := &pb.LeaseLeasesResponse{Header: m.header()}
		for l := range v.Leases() {
			r.Leases = append(r.Leases, &pb.LeaseStatus{ID: int64(l.ID)})
		}
		return r, nil
	case *pb.LeaseTimeToLiveRequest:
		l, ok := v.Lease(state.LeaseID(q.ID))
		if !ok {
			return &pb.LeaseTimeToLiveResponse{Header: m.header(), ID: q.ID, TTL: -1}, nil
		}
		return &pb.LeaseTimeToLiveResponse{Header: m.header(), ID: q.ID, TTL: l.Granted, GrantedTTL: l.Granted}, nil
	case *pb.AuthStatusRequest:
		return &pb.AuthStatusResponse{Header: m.header(), Enabled: v.Users().Enabled(), AuthRevision: uint64(v.Users().Revision())}, nil
	}
	return nil, status.Errorf(codes.Unimplemented, "%T", request)
}

// stopWrites raises the alarm that stops all writes.
func (s sourceClient) stopWrites(q *pb.AlarmRequest, finish func(error)) {
	w, m := s.f.source, s.member(s.f.random)
	if s.f.cut || !m.up || m.paused {
		finish(errLost)
		return
	}
	o := w.newOp(&client{w: w, id: 1003}, opAlarm, m)
	o.request, o.principal = q, state.Cluster
	o.onDone = func() {
		if o.unknown || o.err != nil {
			finish(errLost)
			return
		}
		finish(nil)
	}
	o.pending = m.step.Propose(o.encode())
	m.watch(o)
}

// stream is a call with several responses: a snapshot.
type stream struct {
	client    sourceClient
	ctx       context.Context
	responses chan any // messages, and an error at the end
}

func (s sourceClient) stream(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return &stream{client: s, ctx: ctx, responses: make(chan any, 100_000)}, nil
}

func (s *stream) Header() (metadata.MD, error) { return nil, nil }
func (s *stream) Trailer() metadata.MD         { return nil }
func (s *stream) CloseSend() error             { return nil }
func (s *stream) Context() context.Context     { return s.ctx }

func (s *stream) SendMsg(any) error {
	return s.client.f.call(s.ctx, s.client.process+"snapshot", func(finish func(error)) {
		s.client.ask("snapshot", finish, func(m *member) error {
			s.sendSnapshot(m)
			return nil
		})
	})
}

func (s *stream) RecvMsg(response any) error {
	select {
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	case r := <-s.responses:
		if err, ok := r.(error); ok {
			return err
		}
		proto.Merge(response.(proto.Message), r.(proto.Message))
		return nil
	}
}

// Write sends a piece of a snapshot.
func (s *stream) Write(b []byte) (int, error) {
	s.responses <- &pb.SnapshotResponse{Blob: slices.Clone(b)}
	return len(b), nil
}

func (s *stream) sendSnapshot(m *member) {
	snapshot, err := m.state.Snapshot()
	if err != nil {
		m.w.fail("%v: snapshot: %v", m, err)
	}
	defer snapshot.Close()
	file, err := etcdsnapshot.NewWriter(s.ctx, snapshot)
	hash := sha256.New()
	if err == nil {
		_, err = file.WriteTo(io.MultiWriter(s, hash))
	}
	if err != nil {
		s.responses <- errLost // ctx has ended
		return
	}
	s.Write(hash.Sum(nil))
	s.responses <- io.EOF
}

// Watch replaces the one of etcd's client library, which waits for a channel outside of the bubble.
// Like that one it continues at another member when the connection is lost.
func (s sourceClient) Watch(ctx context.Context, key string, options ...clientv3.OpOption) clientv3.WatchChan {
	c := &watchOfSource{client: s, ctx: ctx, responses: make(chan clientv3.WatchResponse, 10_000)}
	c.next = state.Revision(clientv3.OpGet(key, options...).Rev())
	err := s.f.call(ctx, s.process+"watch", func(finish func(error)) {
		s.f.watches = append(s.f.watches, c)
		finish(nil)
	})
	if err != nil {
		ended := make(chan clientv3.WatchResponse)
		close(ended)
		return ended
	}
	return c.responses
}

func (sourceClient) RequestProgress(context.Context) error { return nil }
func (sourceClient) Close() error                          { return nil }

// watchOfSource is a watch of all keys.
type watchOfSource struct {
	client     sourceClient
	ctx        context.Context
	responses  chan clientv3.WatchResponse
	next       state.Revision
	connecting bool
	m          *member // nil: not connected
	run        int
}

// sendEvents sends the events since the last call. It returns false if the watch has ended.
func (c *watchOfSource) sendEvents() bool {
	f := c.client.f
	switch {
	case c.ctx.Err() != nil:
		close(c.responses)
		return false
	case c.connecting:
		return true
	case c.m == nil:
		c.connecting = true
		c.client.ask("watch", func(error) { c.connecting = false }, func(m *member) error {
			c.m, c.run = m, m.run
			return nil
		})
		return true
	case f.cut || c.m.run != c.run || !c.m.paused && !c.m.r.Status().LeaderActive:
		f.w.mark("watch of the source continued at another member")
		c.m = nil
		return true
	case c.m.paused || f.random.IntN(4) == 0:
		return true
	}
	v := c.m.state.View()
	r := clientv3.WatchResponse{Header: c.m.header()}
	if c.next < v.Compacted {
		f.w.mark("followed changes were compacted")
		r.Canceled, r.CompactRevision = true, int64(v.Compacted)
		c.responses <- r
		close(c.responses)
		return false
	}
	if c.next > v.Revision {
		return true
	}
	for e, err := range v.History(state.Span{Key: []byte{0}, End: []byte{0}}, c.next, v.Revision) {
		if err != nil {
			c.m.w.fail("%v: history: %v", c.m, err)
		}
		event := &clientv3.Event{Kv: state.DecodePair(e.Pair)}
		if e.Deleted {
			event.Type = clientv3.EventTypeDelete
		}
		r.Events = append(r.Events, event)
	}
	c.next = v.Revision + 1
	c.responses <- r
	return true
}

// compare compares members of both clusters at the same revision.
func (f *follower) compare() {
	for _, m := range f.w.members {
		if !m.up || m.state.View().Follow().Copying || f.promoted > 0 {
			continue
		}
		v := m.state.View()
		for _, s := range f.source.members {
			if !s.up || v.Revision == 1 || s.state.View().Revision < v.Revision || compacted(s.state.View()) != compacted(v) {
				continue
			}
			f.w.mark("compared")
			if got, want := hashAt(m, v.Revision), hashAt(s, v.Revision); got != want {
				f.w.fail("%v of the following cluster has at revision %d the hash %x, %v of the source %x", m, v.Revision, got, s, want)
			}
			break
		}
	}
}

func hashAt(m *member, at state.Revision) uint32 {
	r, err := m.state.View().HashKV(int64(at))
	if err != nil {
		m.w.fail("%v: hash at revision %d: %v", m, at, err)
	}
	return r.Hash
}

// disturb interrupts the connection between the clusters, and compares these, until the faults end.
func (f *follower) disturb() {
	f.w.after(time.Duration(f.random.IntN(3000))*time.Millisecond, func() {
		if f.compare(); f.w.nemesis.over {
			return
		}
		f.cut = f.random.IntN(3) == 0
		f.disturb()
	})
}

// promote tries to promote the following cluster until that succeeds.
func (f *follower) promote(ctx context.Context) {
	for ctx.Err() == nil {
		var one *standby.Follower
		err := f.call(ctx, "operator", func(finish func(error)) {
			if m := f.w.members[f.random.IntN(len(f.w.members))]; m.up {
				one = f.following[m]
			}
			finish(nil)
		})
		if err == nil && one != nil {
			if r, err := one.Promote(ctx, new(followpb.PromoteRequest)); err == nil {
				_ = f.call(ctx, "promoted", func(finish func(error)) {
					f.promoted = r.Revision
					finish(nil)
				})
				return
			}
		}
		time.Sleep(300 * time.Millisecond)
	}
}

func newFollower(t *testing.T, seed uint64) *follower {
	s, w := newWorld(seed), newWorld(seed^1<<63)
	s.traffic, s.between = min(s.traffic, 20*time.Second), min(s.between, 3*time.Second)
	s.changing, s.watchClients, s.mix[opCompact] = false, nil, 1+s.mix[opCompact]
	w.timeline, w.traffic, w.between = s.timeline, s.traffic, min(w.between, 3*time.Second)
	w.changing, w.secured, w.leases, w.nodes, w.clients, w.watchClients = false, false, false, false, nil, nil
	s.oracle.genesis.Format, w.oracle.genesis.Format = state.Format, state.Format
	s.oracle.model.format, w.oracle.model.format = state.Format, state.Format

	f := &follower{w: w, source: s, seed: seed, random: rand.New(rand.NewPCG(seed, 100)), following: map[*member]*standby.Follower{}}
	f.config = standby.Options{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	for _, m := range s.members {
		f.config.Source.Endpoints = append(f.config.Source.Endpoints, fmt.Sprint(m.id))
	}
	w.follower, s.before = f, f.advance
	return f
}

func (f *follower) run(ctx context.Context) {
	s, w := f.source, f.w
	for _, m := range slices.Concat(s.members, w.members) {
		m.start()
	}
	for _, c := range s.clients {
		c.next()
	}
	if s.secured {
		s.manageUsers()
	}
	s.nemesis.next()
	w.nemesis.next()
	f.disturb()
	promoting := f.random.IntN(2) == 0
	if promoting {
		s.after(time.Duration(f.random.Int64N(int64(s.traffic))), func() { go f.promote(ctx) })
	}
	s.until(s.traffic, nil)

	s.nemesis.heal()
	w.nemesis.heal()
	f.cut = false
	s.settle()
	from := s.membership()[0]
	equal := func() bool {
		return (!promoting || f.promoted > 0) && !slices.ContainsFunc(w.members, func(m *member) bool {
			v := m.state.View()
			return v.Follow().Source == "" || v.Follow().Copying || v.Follow().Promoted != promoting || summary(v) != summary(from.state.View())
		})
	}
	if !s.until(s.now+time.Minute, equal) {
		for _, m := range w.members {
			w.trace.extra = append(w.trace.extra, m.describe(), fmt.Sprintf("%+v, %s", m.state.View().Follow(), summary(m.state.View())))
		}
		w.fail("the following cluster is not equal a minute after the last fault; promoted: %d of %v; the source has %s",
			f.promoted, promoting, summary(from.state.View()))
	}
	f.checkEnd()
}

// compacted returns the compacted revision. There are no keys at revision 1, so its compaction
// has no effect.
func compacted(v *state.View) state.Revision { return max(1, v.Compacted) }

// summary returns what follows from the source besides the history.
func summary(v *state.View) string {
	var leases []state.LeaseID
	for l := range v.Leases() {
		leases = append(leases, l.ID)
	}
	var users []string
	for _, u := range v.Users().Users() {
		users = append(users, fmt.Sprint(u.Name, u.Roles))
	}
	return fmt.Sprintf("revision %d, compacted %d, leases %v, authentication %v at %d, users %v, roles %v",
		v.Revision, compacted(v), leases, v.Users().Enabled(), v.Users().Revision(), users, v.Users().Roles())
}

// checkEnd compares the clusters, of which one does not change any more or both are idle.
func (f *follower) checkEnd() {
	s, w := f.source, f.w
	at := state.Revision(s.oracle.model.revision)
	from := s.membership()[0]
	for _, m := range w.members {
		if got, want := hashAt(m, at), hashAt(from, at); got != want {
			w.fail("%v has the hash %x at revision %d, the source %x", m, got, at, want)
		}
	}
	if f.promoted == 0 {
		return
	}
	w.mark("promoted")
	if f.promoted != int64(at) {
		w.fail("promoted at revision %d, but the source has reached %d", f.promoted, at)
	}
	// The first write has the next revision.
	command, err := state.Command{Kind: state.Put, Principal: state.Cluster, Request: &pb.PutRequest{Key: []byte("new")}}.Append(nil)
	if err != nil {
		w.fail("%v", err)
	}
	leader := w.member(w.members[0].r.Status().Leader)
	if leader == nil || leader.r.Status().Role != replica.Leader {
		w.fail("the promoted cluster has no leader")
	}
	var out state.Outcome
	done := false
	leader.startCoroutine(func() {
		out, err = leader.propose(command)
		done = true
	})
	if !w.until(w.now+10*time.Second, func() bool { return done }) || err != nil || out.Refusal != nil || out.Revision != at+1 {
		w.fail("the promoted cluster answers a write with %v, %+v", err, out)
	}
}

// simulateFollower runs a seed.
func simulateFollower(t *testing.T, seed uint64) (f *follower, failure string) {
	synctest.Test(t, func(t *testing.T) {
		cryptotest.SetGlobalRandom(t, seed)
		f = newFollower(t, seed)
		ctx, cancel := context.WithCancel(t.Context())
		defer func() {
			switch p := recover().(type) {
			case nil:
			case violation:
				failure = string(p)
			default:
				failure = fmt.Sprintf("panic: %v\n%s", p, debug.Stack())
			}
			cancel()
			f.mu.Lock()
			f.mu.over = true
			f.mu.Unlock()
			for _, m := range slices.Concat(f.source.members, f.w.members) {
				if m.up {
					m.endCoroutines()
				}
			}
			for _, c := range f.replies {
				close(c.done)
			}
			for _, c := range f.watches {
				close(c.responses)
			}
			time.Sleep(time.Minute) // the time of the bubble ends with this goroutine, and others have timeouts
		}()
		f.run(ctx)
	})
	return f, failure
}

// enoughFollowRuns is the number of seeds among which each event of a following cluster must occur.
const enoughFollowRuns = 20

// TestFollowSeeds runs a cluster that follows another one for each seed.
func TestFollowSeeds(t *testing.T) {
	runs := followRuns
	total := newSum()
	began := time.Now()
	for seed := *seedFlag; seed < *seedFlag+runs && total.violations < *failFlag; seed++ {
		f, failure := simulateFollower(t, seed)
		total.add(f.w)
		if failure != "" {
			total.violations++
			t.Errorf("seed %d, after %v: %s\n\nthe source: %v\n%v\nthe following cluster: %v\n%v\nto repeat: go test -tags process ./test/sim -run %s -seed %d -runs 1 -v",
				seed, f.w.now, failure, f.source.setup, &f.source.trace, f.w.setup, &f.w.trace, t.Name(), seed)
		}
	}
	total.took = time.Since(began)
	t.Log(total)
	if total.seeds >= enoughFollowRuns {
		for _, name := range []string{"compared", "followed changes were compacted", "promoted", "watch of the source continued at another member"} {
			if total.marks[name] == 0 {
				t.Errorf("happened in no run: %s", name)
			}
		}
	}
}

// TestFollowDeterminism runs seeds twice and compares the traces.
func TestFollowDeterminism(t *testing.T) {
	for seed := *seedFlag; seed < *seedFlag+3; seed++ {
		a, _ := simulateFollower(t, seed)
		b, _ := simulateFollower(t, seed)
		if a.w.trace.hash != b.w.trace.hash || a.source.trace.hash != b.source.trace.hash {
			t.Errorf("seed %d has different traces when it is repeated", seed)
		}
	}
}
