package failover

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// member is a server that responds to each call with an empty message, except to watches.
type member struct {
	server *grpc.Server
	end    <-chan struct{}

	frozen, cutOff atomic.Bool
	hungDisk       atomic.Bool // only probes get a response
	unconfirmed    atomic.Bool // probes that ask for a quorum get no response
	behind         atomic.Bool // it fails the probes that ask whether it has caught up
	isProxy, leads atomic.Bool
	distance, work atomic.Int64 // delays of all calls, and of all but probes

	lineageID atomic.Uint64               // the history that probes report
	offset    atomic.Uint64               // the offset that they report
	refusal   atomic.Pointer[fault.Fault] // the result of all calls but probes
	id        atomic.Value                // the ID and position of the last call

	lineage  atomic.Pointer[lineage.Lineage] // nil for etcd and a proxy
	interval atomic.Int64                    // the milliseconds that probes report

	losses atomic.Int64 // the number of further calls, other than probes, that get no response

	stopped   atomic.Bool  // it refuses connections
	handshake atomic.Int64 // the delay of a connection that it accepts
	conns     sync.Map     // the keys are the client's ends of its connections

	probes, calls atomic.Int64
	handBack      atomic.Value // the header field of the last call
}

func (m *member) serve(_ any, s grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(s)
	var response any = &emptypb.Empty{}
	delay, isProbe := time.Duration(m.distance.Load()), method == healthpb.Health_Check_FullMethodName
	if l := m.lineage.Load(); l != nil {
		s.SetTrailer(metadata.Pairs(extension.LineageTrailer, string(l.Append(nil))))
		if expected := metadata.ValueFromIncomingContext(s.Context(), extension.ClusterHeader); extension.CheckCluster(strings.Join(expected, ""), l.ID) != nil {
			return errForeign
		}
	}
	if isProbe {
		m.probes.Add(1)
		if m.isProxy.Load() {
			s.SetTrailer(metadata.Pairs(extension.ProxyTrailer, "true"))
		} else if m.leads.Load() {
			s.SetTrailer(metadata.Pairs(extension.LeaderTrailer, "true"))
		}
		s.SetTrailer(metadata.Pairs(extension.PositionHeader, requestid.Position{History: m.lineageID.Load(), Offset: m.offset.Load()}.String()))
		s.SetTrailer((&heartbeatpb.Offer{IntervalMs: m.interval.Load()}).Trailer())
		response = &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}
		if m.behind.Load() && len(metadata.ValueFromIncomingContext(s.Context(), extension.CaughtUpHeader)) > 0 {
			response = &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_NOT_SERVING}
		}
	} else {
		m.calls.Add(1)
		fields, _ := metadata.FromIncomingContext(s.Context())
		m.id.Store(fmt.Sprint(fields[requestid.Header], fields[extension.PositionHeader]))
		m.handBack.Store(fmt.Sprint(metadata.ValueFromIncomingContext(s.Context(), extension.HandBackHeader)))
		delay += time.Duration(m.work.Load())
	}
	awaitsQuorum := m.unconfirmed.Load() && len(metadata.ValueFromIncomingContext(s.Context(), extension.ConfirmHeader)) > 0
	switch {
	case isProbe && m.cutOff.Load():
		return rpctypes.ErrGRPCNoLeader
	case m.frozen.Load(), m.cutOff.Load(), awaitsQuorum, !isProbe && m.hungDisk.Load(), rules[method] == resumes && m.refusal.Load() == nil,
		!isProbe && m.losses.Add(-1) >= 0:
		delay = time.Hour
	}
	select {
	case <-time.After(delay):
	case <-m.end:
	}
	if f := m.refusal.Load(); f != nil && !isProbe {
		return statusOf(f)
	}
	err := s.SendMsg(response)
	if rules[method] == restarts {
		<-s.Context().Done()
	}
	return err
}

func (m *member) dial(ctx context.Context, listener *bufconn.Listener) (net.Conn, error) {
	if m.stopped.Load() {
		return nil, syscall.ECONNREFUSED
	}
	if d := time.Duration(m.handshake.Load()); d > 0 && !pause.For(ctx, d) {
		return nil, ctx.Err()
	}
	conn, err := listener.Dial()
	if err == nil {
		m.conns.Store(conn, nil)
	}
	return conn, err
}

// stop closes the member's connections, and refuses new ones while stopped is set.
func (m *member) stop() {
	m.stopped.Store(true)
	for conn := range m.conns.Range {
		conn.(net.Conn).Close()
	}
}

type cluster struct {
	*clientv3.Client
	t       *testing.T
	pool    *Pool
	members []*member

	choices, dials atomic.Int64
	retired        atomic.Int64 // the number of first members that a balancer no longer uses
	shuffled       atomic.Bool  // a balancer has other clients too, so its choices look random
}

func (c *cluster) nextMember() int {
	choice := int(c.choices.Add(1) - 1)
	if c.shuffled.Load() {
		return rand.New(rand.NewPCG(uint64(choice), 0)).IntN(len(c.members))
	}
	first := int(c.retired.Load())
	return first + choice%(len(c.members)-first)
}

// simulate runs a test with a simulated clock. Its first call goes to the first member.
func simulate(t *testing.T, size int, test func(*testing.T, *cluster)) {
	simulateRoute(t, size, listed, test)
}

// A front is what a client sees of the members.
type front int

const (
	listed        front = iota
	tcpBalancer         // one endpoint, whose connections go to the members in turn
	http2Balancer       // one endpoint, whose calls go to the members in turn
)

func simulateRoute(t *testing.T, size int, front front, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		var serving sync.WaitGroup
		t.Cleanup(serving.Wait)
		c, cfg := &cluster{t: t}, clientv3.Config{Logger: zap.NewNop()}
		listeners := map[string]*bufconn.Listener{}
		for i := range size {
			m := &member{end: t.Context().Done()}
			serve := m.serve
			if front == http2Balancer {
				serve = func(_ any, s grpc.ServerStream) error { return c.members[c.nextMember()].serve(nil, s) }
			}
			m.server = grpc.NewServer(grpc.UnknownServiceHandler(serve))
			address, listener := fmt.Sprint("simulated:", i+1), bufconn.Listen(1<<16)
			serving.Go(func() { _ = m.server.Serve(listener) })
			t.Cleanup(m.server.Stop)
			c.members, cfg.Endpoints, listeners[address] = append(c.members, m), append(cfg.Endpoints, address), listener
		}
		addresses := cfg.Endpoints
		if front != listed {
			cfg.Endpoints = addresses[:1]
		}
		c.pool = NewPool(Options{}, cfg.Endpoints...)
		c.pool.mu.next = 0
		defer c.pool.Close()
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			c.dials.Add(1)
			if front == tcpBalancer {
				address = addresses[c.nextMember()]
			}
			return c.members[slices.Index(addresses, address)].dial(ctx, listeners[address])
		}
		cfg.DialOptions = append(c.pool.DialOptions(time.Second), grpc.WithContextDialer(dial))
		var err error
		if c.Client, err = clientv3.New(cfg); err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.pool.Attach(c.ActiveConnection())
		c.ActiveConnection().Connect()
		synctest.Wait()
		test(t, c)
	})
}

var get, put = clientv3.OpGet("k"), clientv3.OpPut("k", "")

// failures makes 30 calls, and counts those that fail.
func (c *cluster) failures(op clientv3.Op) (failed int) {
	for range 30 {
		ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Second)
		if _, err := c.Do(ctx, op); err != nil {
			failed++
		}
		cancel()
		synctest.Wait()
	}
	return failed
}

func (c *cluster) received() (calls, probes int64) {
	for _, m := range c.members {
		calls, probes = calls+m.calls.Load(), probes+m.probes.Load()
	}
	return calls, probes
}

// watch opens a stream, and returns a channel for its error.
func (c *cluster) watch() <-chan error {
	s, err := pb.NewWatchClient(c.ActiveConnection()).Watch(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.RecvMsg(new(pb.WatchResponse)) }()
	return ended
}

func eachFault(t *testing.T, size int, test func(t *testing.T, c *cluster, fault func(int) *atomic.Bool)) {
	t.Run("frozen", func(t *testing.T) {
		simulate(t, size, func(t *testing.T, c *cluster) { test(t, c, func(i int) *atomic.Bool { return &c.members[i].frozen }) })
	})
	t.Run("cut off", func(t *testing.T) {
		simulate(t, size, func(t *testing.T, c *cluster) { test(t, c, func(i int) *atomic.Bool { return &c.members[i].cutOff }) })
	})
}

func TestWatch_LeavesAMemberThatIsCatchingUp(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		c.members[0].behind.Store(true)
		select {
		case err := <-c.watch():
			if !Moved(err) {
				t.Errorf("the watch ended with %v", err)
			}
		case <-time.After(time.Second):
			t.Error("the watch has stayed with the member")
		}
		if n := c.failures(put); n > 0 || c.members[0].calls.Load() > 1 {
			t.Errorf("%d puts failed, and the member received %d calls", n, c.members[0].calls.Load())
		}
	})
}

func TestReads_LeaveAFailedMinorityAndReturn(t *testing.T) {
	eachFault(t, 5, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		fault(0).Store(true)
		fault(1).Store(true)
		began := time.Now()
		if n := c.failures(get); n > 0 || time.Since(began) > 2*time.Second {
			t.Errorf("%d reads failed in %v", n, time.Since(began))
		}
		fault(0).Store(false)
		time.Sleep(probeTimeout)
		before := c.members[0].calls.Load()
		if c.failures(get) > 0 || c.members[0].calls.Load() == before {
			t.Error("the recovered member is not used")
		}
	})
}

func TestWrites_AreNeverRepeatedWithoutIDs(t *testing.T) {
	eachFault(t, 3, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		c.pool.Position(t.Context()) // otherwise the first write would avoid the member
		synctest.Wait()
		fault(0).Store(true)
		failed := c.failures(put)
		if calls, _ := c.received(); failed != 1 || calls != 30 {
			t.Errorf("%d of 30 writes failed, and the members received %d", failed, calls)
		}
		if a, b := c.members[1].calls.Load(), c.members[2].calls.Load(); min(a, b) < 10 {
			t.Errorf("the working members received %d and %d", a, b)
		}
	})
}

func TestWatch_EndsOnlyIfAnotherMemberWorks(t *testing.T) {
	eachFault(t, 2, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		ended := c.watch()
		time.Sleep(time.Minute)
		fault(0).Store(true)
		began := time.Now()
		if err := <-ended; err != ErrAbandoned || time.Since(began) > 1100*time.Millisecond {
			t.Errorf("the watch ended after %v with %v", time.Since(began), err)
		}
		ended = c.watch()
		fault(1).Store(true)
		time.Sleep(time.Minute)
		if len(ended) > 0 {
			t.Errorf("without a working member: %v", <-ended)
		}
	})
}

func TestCall_EndsIfCanceledWithTheErrorOfAStream(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(ErrAbandoned)
		if _, err := c.Do(ctx, get); err == nil {
			t.Error("the call has succeeded")
		}
	})
}

func TestSlowCallsAndDistantMembers_AreNotAbandoned(t *testing.T) {
	const ms = time.Millisecond
	for _, distances := range [][]time.Duration{{0, 0}, {400 * ms, 0}, {1500 * ms, 900 * ms}} {
		simulate(t, 2, func(t *testing.T, c *cluster) {
			for i, m := range c.members {
				m.distance.Store(int64(distances[i]))
				m.work.Store(int64(time.Minute))
			}
			_, err := c.Do(t.Context(), get)
			if calls, _ := c.received(); err != nil || calls != 1 {
				t.Errorf("round trips of %v: %d attempts, %v", distances, calls, err)
			}
		})
	}
}

func TestPool_ProbesAndAnnouncesOnlyIfUseful(t *testing.T) {
	for size, handBack := range map[int]string{1: "[false]", 3: "[true]"} {
		simulate(t, size, func(t *testing.T, c *cluster) {
			c.failures(get)
			if got := c.members[0].handBack.Load(); got != handBack {
				t.Errorf("%d endpoints: %s is %s", size, extension.HandBackHeader, got)
			}
			time.Sleep(time.Minute)
			if _, probes := c.received(); probes > map[int]int64{1: 0, 3: 3}[size] { // the survey
				t.Errorf("%d endpoints: %d probes", size, probes)
			}
			c.watch()
			time.Sleep(time.Minute)
			_, before := c.received()
			time.Sleep(time.Minute)
			if _, probes := c.received(); probes-before != map[int]int64{1: 30, 3: 120}[size] {
				t.Errorf("%d endpoints: %d probes in a minute for an idle watch", size, probes-before)
			}
		})
	}
}

func TestSend_AvoidsAFailedMember(t *testing.T) {
	for safety, want := range map[Safety][]int{Never: {1}, AfterError: {1, 2}, Always: {0, 1, 2}} {
		eachFault(t, 3, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
			fault(0).Store(true)
			var sent []int
			began := time.Now()
			err := c.pool.Send(t.Context(), safety, func(ctx context.Context, e *Endpoint) error {
				i := slices.Index(c.pool.Endpoints(), e)
				sent = append(sent, i)
				if i == 0 {
					<-ctx.Done()
				}
				return io.EOF
			})
			if err != io.EOF || !slices.Equal(sent, want) || time.Since(began) > time.Second {
				t.Errorf("safety %d: sent to %v in %v: %v", safety, sent, time.Since(began), err)
			}
		})
	}
}

func TestTimeouts_SkipMembersTemporarily(t *testing.T) {
	for _, n := range []int{2, 3, 5} {
		simulate(t, n, func(t *testing.T, c *cluster) {
			hung := c.members[:n/2]
			for _, m := range hung {
				m.hungDisk.Store(true)
			}
			if got := c.failures(get); got != len(hung) {
				t.Errorf("%d calls failed while %d of %d members hung", got, len(hung), n)
			}
			for _, m := range hung {
				m.hungDisk.Store(false)
			}
			time.Sleep(stallTime)
			if c.failures(get) > 0 || hung[0].calls.Load() == 1 {
				t.Errorf("%d members: the recovered member is not used", n)
			}
		})
	}
}

func TestTimeouts_FindTheHungMemberAfterAnOutage(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		for _, m := range c.members {
			m.hungDisk.Store(true)
		}
		c.failures(get)
		c.members[0].hungDisk.Store(false)
		c.members[1].hungDisk.Store(false)
		if got := c.failures(get); got > 1 {
			t.Errorf("%d calls failed", got)
		}
	})
}

func TestPool_UsesASilentMemberIfNoOtherIsConnected(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.members[0].frozen.Store(true)
		c.failures(put)
		c.members[0].frozen.Store(false)
		c.members[1].server.Stop()
		synctest.Wait()
		if got := c.failures(put); got > 0 {
			t.Errorf("%d calls failed", got)
		}
	})
}
