//go:build process

package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	faults "github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/test/internal/model"
)

// A protocol is a way to send generated requests.
type protocol interface {
	name() string

	// generate returns a request that the protocol can express.
	generate(*model.Generator, *rand.Rand) call
}

// A call is a request, as the model sees it, and the function that sends it. A nil result is an unknown outcome.
type call struct {
	request proto.Message
	send    func(context.Context) (*model.Result, error)
}

// A watchProtocol also has watches.
type watchProtocol interface {
	// adapt removes from a request what the protocol cannot express. render is for model.Ledger.Watch.
	adapt(q *pb.WatchCreateRequest, revision int64) (render func([]*mvccpb.Event) []*mvccpb.Event)

	// watch passes on the responses until ctx ends or the watch fails.
	watch(ctx context.Context, q *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error
}

// A session is a user of a protocol, whose requests are checked.
type session struct {
	*process
	user     string
	protocol protocol
	client   model.Client
}

func (p *process) newSession(user string, via protocol) session {
	name := user + " at " + p.name
	if web, ok := via.(interface{ serverName() string }); ok {
		name += " through " + web.serverName()
	}
	return session{p, user, via, model.Client{Name: name, Protocol: via.name(), Access: p.w.accessOf(user)}}
}

func (s session) generator(g *generation, random *rand.Rand) *model.Generator {
	return g.Generator(random, s.client.Access, func() string { return s.w.newName("v") })
}

// sendOne sends a request, and reports whether it has a response.
func (s session) sendOne(running context.Context, random *rand.Rand, generate func(*model.Generator) call) bool {
	g := s.w.history.latest()
	c := generate(s.generator(g, random))
	ctx, cancel := context.WithTimeout(running, requestTimeout)
	defer cancel()
	o := g.Begin(s.client, c.request)
	result, err := c.send(ctx)
	if g.isCurrent() {
		g.End(o, result)
	}
	if result == nil {
		s.logf("%v: %v", o, err)
		if isPlanned(s.w.schedule) && s.protocol.name() == "client" && running.Err() == nil && !s.mayFail(ctx, c.request, err) {
			s.w.unnoticed(fmt.Errorf("%v: %w", o, err))
		}
		pause.For(ctx, 200*time.Millisecond) // or else errors that come at once would multiply the load
	}
	return result != nil && err == nil
}

// mayFail reports whether G13 allows a request of package client to fail with an error. ctx is that of the call.
func (s session) mayFail(ctx context.Context, request proto.Message, err error) bool {
	// A generated renewal bypasses the layer of the client that repeats it.
	_, isRenewal := request.(*pb.LeaseKeepAliveRequest)
	// The generator knows no quotas, so the careless team reaches its own without any planned work.
	isOverQuota := s.user == carelessName && (kvstore.Is(err, faults.LeaseQuota) || kvstore.Is(err, faults.NoSpace))
	// A write that fails in any case may end with an uncertain error, since clusters do not record that refusal.
	isFutile := s.client.Access.IsFutileWrite(request) && ctx.Err() == nil
	return s.w.exempts("a failed renewal on a stream of its own", isRenewal) ||
		s.w.exempts("a request of the careless team beyond its quota", isOverQuota) ||
		s.w.exempts("an uncertain outcome of a write that must be refused", isFutile)
}

// send sends rounds of generated requests from several goroutines.
func (s session) send(ctx context.Context, senders, rounds int) {
	var all sync.WaitGroup
	for range senders {
		random := s.w.newRandom()
		all.Go(func() {
			for i := 0; i < rounds && ctx.Err() == nil; i++ {
				s.sendOne(ctx, random, func(g *model.Generator) call { return s.protocol.generate(g, random) })
			}
		})
	}
	all.Wait()
}

// watch runs a generated watcher until ctx ends or it fails, if the protocol has watches.
func (s session) watch(ctx context.Context, random *rand.Rand) {
	via, ok := s.protocol.(watchProtocol)
	if !ok {
		return
	}
	g := s.w.history.latest()
	q := s.generator(g, random).Watch()
	s.watchWithTwins(ctx, via, g, q, pick(random, []int{0, 0, 2}))
}

// watchWithTwins runs a watcher. Each of its first responses starts a twin: the same request, from the
// last revision of that response or one beside it. Servers merge equal watchers, and independent requests would rarely
// meet at that boundary.
func (s session) watchWithTwins(ctx context.Context, via watchProtocol, g *generation, q *pb.WatchCreateRequest, twins int) {
	var running sync.WaitGroup
	defer running.Wait()
	watcher := g.Watch(s.client, q, via.adapt(q, g.Recorded()))
	_, isCheap := via.(grpcProtocol)
	receive := func(r *pb.WatchResponse) {
		if !g.isCurrent() {
			return
		}
		watcher.Receive(r)
		if n := len(r.Events); n > 0 && twins > 0 && isCheap {
			twins--
			twin := proto.CloneOf(q)
			twin.StartRevision = r.Events[n-1].Kv.ModRevision + pick(s.w.newRandom(), []int64{-1, 0, 0, 1})
			running.Go(func() { s.watchWithTwins(ctx, via, g, twin, 0) })
		}
	}
	s.endWatch(ctx, via.watch(ctx, q, receive), receive)
}

// endWatch checks the result of watchProtocol.watch.
func (s session) endWatch(ctx context.Context, err error, receive func(*pb.WatchResponse)) {
	if err != nil {
		receive(&pb.WatchResponse{Canceled: true, CancelReason: err.Error()})
	} else if ctx.Err() == nil {
		s.w.broken(completeWatches, fmt.Errorf("the watch of %s (%s) has ended without an error", s.name, s.protocol.name()))
	}
	s.logf("the watch has ended: %v", err)
}

// visit runs generated watchers while it calls work.
func (s session) visit(ctx context.Context, watchers int, work func()) {
	watching, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	for range watchers {
		random := s.w.newRandom()
		all.Go(func() { s.watch(watching, random) })
	}
	work()
	if via, ok := s.protocol.(grpcProtocol); ok {
		// A notification shows whether a watcher lacks its last events. The request blocks while there is no stream.
		all.Go(func() { _ = via.watcher.RequestProgress(watching) })
	}
	time.Sleep(200 * time.Millisecond)
}

// runVisitors runs short processes of both teams, which use each protocol at each server. They come in pairs,
// and prefer the target of the latest step, since a stale read needs a server that lags and a writer at another one.
func (w *world) runVisitors() {
	if w.has(withFleet) || !w.runs(keysWorkload) {
		return
	}
	users, servers := []string{shopUser}, append(slices.Clone(memberNames), proxyName)
	if w.has(withPasswords) {
		users = append(users, shopUser, carelessName)
	}
	var visits sync.WaitGroup
	defer visits.Wait()
	start := func(server *machine) {
		random := w.newRandom()
		visits.Go(func() {
			defer raise(&w.visitors)()
			_ = w.machines[scriptName].start().run(func(p *process) error {
				ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
				defer cancel()
				return p.visit(ctx, random, pick(random, users), server)
			})
		})
	}
	w.load(w.ctx, 2*time.Second, func(random *rand.Rand) {
		start(w.machines[pick(random, servers)])
		if target := w.previous.Load(); target != nil && slices.Contains(servers, target.name) && random.IntN(2) == 0 {
			start(target)
		} else {
			start(w.machines[pick(random, servers)])
		}
	})
}

// visit is the main function of a visitor. Concurrent calls of gRPC are cheap, because they share packets and rounds
// of Raft. It sends fewer over HTTP, since each needs a connection. Most visits are short, which leaves CPU time for more faults.
func (p *process) visit(ctx context.Context, random *rand.Rand, user string, server *machine) error {
	var via protocol
	senders, rounds, grpcRounds := 4, 6, pick(random, []int{8, 8, 8, 50})
	switch web := p.newHTTPClient(server, user); random.IntN(8) {
	case 0:
		via = apiProtocol{web}
	case 1:
		via = v2Protocol{web, p.w.accessOf(user)}
	case 2, 3:
		via = gatewayProtocol{web}
	case 4, 5:
		c, err := p.connectPlain(ctx, user, pick(random, [][]string{p.w.memberURLs(clientPort), {server.url(clientPort)}}))
		if err != nil {
			return err
		}
		defer c.Close()
		via, senders, rounds = newGRPCProtocol("etcd", c, c.Watcher), 16, grpcRounds
	default:
		c := p.connect(user)
		defer c.Close()
		via, senders, rounds = newClientProtocol(c), 16, grpcRounds
	}
	s := p.newSession(user, via)
	s.visit(ctx, 2, func() { s.send(ctx, senders, rounds) })
	return nil
}
