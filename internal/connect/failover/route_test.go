package failover

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/pause"
)

var memberFaults = map[string]func(*member) *atomic.Bool{
	"frozen":  func(m *member) *atomic.Bool { return &m.frozen },
	"cut off": func(m *member) *atomic.Bool { return &m.cutOff },
}

func TestOneEndpoint_ReplacesAConnectionToAFailedMember(t *testing.T) {
	for name, fault := range memberFaults {
		simulateRoute(t, 3, tcpBalancer, func(t *testing.T, c *cluster) {
			c.reportLineage()
			ended := c.watch()
			fault(c.members[0]).Store(true)
			if n := c.failures(put) + c.failures(get); n > 0 || c.dials.Load() != 2 {
				t.Errorf("%s: %d calls failed, with %d connections", name, n, c.dials.Load())
			}
			if err := <-ended; err != ErrAbandoned {
				t.Errorf("%s: the watch ended with %v", name, err)
			}
		})
	}
}

func TestOneEndpoint_FindsAMemberSoonAfterALongSilence(t *testing.T) {
	for outage := 5 * time.Second; outage < 15*time.Second; outage += time.Second {
		simulateRoute(t, 3, tcpBalancer, func(t *testing.T, c *cluster) {
			ended := c.watch()
			for _, m := range c.members {
				m.frozen.Store(true)
			}
			time.Sleep(outage)
			c.members[1].frozen.Store(false)
			c.members[2].frozen.Store(false)
			c.choices.Store(1)
			began := time.Now()
			if err := <-ended; err != ErrAbandoned || time.Since(began) > 3*time.Second {
				t.Errorf("after an outage of %v and another %v: %v", outage, time.Since(began), err)
			}
		})
	}
}

func TestOneEndpoint_KeepsItsCallsWhileNoMemberWorks(t *testing.T) {
	simulateRoute(t, 3, tcpBalancer, func(t *testing.T, c *cluster) {
		ended := c.watch()
		for _, m := range c.members {
			m.cutOff.Store(true)
		}
		time.Sleep(time.Minute)
		if len(ended) > 0 || c.dials.Load() > 20 {
			t.Errorf("%d watches ended, and %d connections were opened", len(ended), c.dials.Load())
		}
	})
}

func TestOneEndpoint_RepeatsCallsThatABalancerSendsToAFailedMember(t *testing.T) {
	for name, fault := range memberFaults {
		simulateRoute(t, 3, http2Balancer, func(t *testing.T, c *cluster) {
			c.reportLineage()
			fault(c.members[0]).Store(true)
			for i := range 20 {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				if _, err := c.Do(ctx, []clientv3.Op{get, put}[i/10]); err != nil {
					t.Errorf("%s, call %d: %v", name, i, err)
				}
				cancel()
			}
		})
	}
}

var badGateway = &fault.Fault{Code: fault.HandedBack.Code, Text: "unexpected HTTP status code received from server: 502 (Bad Gateway)"}

// etcd's library repeats a get after such an error, but no transaction.
func TestOneEndpoint_RepeatsAReadOnlyTransactionAfterAnErrorOfABalancer(t *testing.T) {
	simulateRoute(t, 3, http2Balancer, func(t *testing.T, c *cluster) {
		read, write := clientv3.OpTxn(nil, []clientv3.Op{get}, nil), clientv3.OpTxn(nil, []clientv3.Op{put}, nil)
		c.members[0].refusal.Store(badGateway)
		if n := c.failures(read); n > 0 {
			t.Errorf("%d transactions failed", n)
		}
		for _, m := range c.members {
			m.refusal.Store(badGateway)
		}
		for want, op := range map[int64]clientv3.Op{1 + retriesMax: read, 1: write} {
			before, _ := c.received()
			_, err := c.Do(t.Context(), op)
			if calls, _ := c.received(); err == nil || calls-before != want {
				t.Errorf("without a working member: %d attempts, want %d: %v", calls-before, want, err)
			}
		}
	})
}

// heartbeat makes the calls with which an instance of a service returns to traffic.
func (c *cluster) heartbeat() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2500*time.Millisecond)
	defer cancel()
	_, err := c.Do(ctx, get)
	if err == nil {
		if _, err = c.KeepAliveOnce(ctx, 1); errors.Is(err, rpctypes.ErrLeaseNotFound) { // an empty response has no TTL
			err = nil
		}
	}
	for i := 0; i < 3 && err == nil; i++ {
		_, err = c.Do(ctx, put)
	}
	return err
}

func TestOneEndpoint_FinishesSeveralCallsInTimeWhileABalancerLosesSome(t *testing.T) {
	for name, fault := range memberFaults {
		for _, shuffled := range []bool{false, true} {
			simulateRoute(t, 3, http2Balancer, func(t *testing.T, c *cluster) {
				c.reportLineage()
				c.shuffled.Store(shuffled)
				fault(c.members[0]).Store(true)
				failed := 0
				for range 100 {
					if c.heartbeat() != nil {
						failed++
					}
					time.Sleep(400 * time.Millisecond)
				}
				if failed > 30 { // about 10 fail; without early repetitions, 50 to 90
					t.Errorf("%s, shuffled %t: %d of 100 heartbeats failed", name, shuffled, failed)
				}
			})
		}
	}
}

func TestOneEndpoint_FinishesSlowCallsWhileABalancerLosesSome(t *testing.T) {
	simulateRoute(t, 3, http2Balancer, func(t *testing.T, c *cluster) {
		c.reportLineage()
		c.members[0].frozen.Store(true)
		c.failures(get) // the pool finds out
		for _, m := range c.members {
			m.work.Store(int64(450 * time.Millisecond))
		}
		for i := range 20 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if _, err := c.Do(ctx, []clientv3.Op{get, put}[i/10]); err != nil {
				t.Errorf("call %d: %v", i, err)
			}
			cancel()
		}
	})
}

func TestConnect_PassesAFrozenMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		working, server := bufconn.Listen(1<<16), grpc.NewServer(grpc.UnknownServiceHandler(new(member).serve))
		go func() { _ = server.Serve(working) }()
		defer server.Stop()
		p := NewPool(Options{}, "name")
		defer p.Close()
		var dials atomic.Int64
		dial := func(context.Context, string) (net.Conn, error) {
			if dials.Add(1) > 1 {
				return working.Dial()
			}
			unread, _ := net.Pipe()
			return unread, nil
		}
		conn, err := grpc.NewClient("passthrough:///name",
			append(p.DialOptions(time.Minute), p.WithDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		p.Attach(conn)
		began := time.Now()
		if _, err := pb.NewKVClient(conn).Range(t.Context(), new(pb.RangeRequest)); err != nil || time.Since(began) != raceDelay {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if p.Endpoints()[0].link.socket.Load() == nil {
			t.Error("gRPC has not passed the link to the dialer")
		}
	})
}

// request opens a stream of responses to one request.
func (c *cluster) request(method string) grpc.ClientStream {
	s, err := c.ActiveConnection().NewStream(c.t.Context(), &grpc.StreamDesc{ServerStreams: true}, method)
	if err == nil {
		err = errors.Join(s.SendMsg(new(emptypb.Empty)), s.CloseSend())
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

// etcd's library never repeats a streamed list.
func TestStreamedList_IsRepeatedAtAnOnlyEndpoint(t *testing.T) {
	for _, refusal := range []*fault.Fault{fault.HandedBack, badGateway} {
		simulate(t, 1, func(t *testing.T, c *cluster) {
			c.members[0].refusal.Store(refusal)
			time.AfterFunc(50*time.Millisecond, func() { c.members[0].refusal.Store(nil) })
			if err := c.request(pb.KV_RangeStream_FullMethodName).RecvMsg(new(emptypb.Empty)); err != nil {
				t.Error(err)
			}
		})
	}
}

// After a cutover, one check of a proxy excludes all endpoints, and the next one adopts their cluster.
func TestProxy_HoldsReadsWhileAllEndpointsAreExcluded(t *testing.T) {
	for name, read := range map[string]func(*cluster) error{
		"unary": func(c *cluster) error { _, err := c.Do(c.t.Context(), get); return err },
		"streamed": func(c *cluster) error {
			list, err := c.GetStream(c.t.Context(), "k")
			if err == nil {
				_, err = clientv3.GetStreamToGetResponse(list)
			}
			return err
		},
	} {
		simulate(t, 1, func(t *testing.T, c *cluster) {
			c.pool.options.Proxy = true
			e := c.pool.Endpoints()[0]
			c.pool.Record(e, Verdict{Problem: "belongs to another cluster", Foreign: true})
			time.AfterFunc(time.Second, func() { c.pool.Record(e, Verdict{}) })
			if err := read(c); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func TestStreamedList_IsRepeatedAtAnotherMember(t *testing.T) {
	eachFault(t, 3, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		fault(0).Store(true)
		began := time.Now()
		if err := c.request(pb.KV_RangeStream_FullMethodName).RecvMsg(new(emptypb.Empty)); err != nil || time.Since(began) > time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestObserve_EndsIfItsMemberFails(t *testing.T) {
	eachFault(t, 3, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		s := c.request("/v3electionpb.Election/Observe")
		if err := s.RecvMsg(new(emptypb.Empty)); err != nil {
			t.Fatal(err)
		}
		fault(0).Store(true)
		began := time.Now()
		if err := s.RecvMsg(new(emptypb.Empty)); err != ErrAbandoned || time.Since(began) > time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestWatch_FailsIfItFindsOnlyLearners(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.members[0].refusal.Store(fault.LearnerUnsupported)
		c.members[1].server.Stop()
		synctest.Wait()
		var retry pause.Backoff
		began, err := time.Now(), <-c.watch()
		for errors.Is(err, errLearnerUnavailable) && time.Since(began) < time.Minute && retry.Wait(t.Context()) {
			err = <-c.watch()
		}
		if waited := time.Since(began); !errors.Is(err, ErrLearner) || waited < 5*time.Second || waited > 6*time.Second {
			t.Errorf("after %v: %v", waited, err)
		}
	})
}
