//go:build process

package compat

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// outageCaller is a client with a name and a lease of its own.
type outageCaller struct {
	*clientv3.Client
	ctx   context.Context
	name  string
	lease clientv3.LeaseID
}

func errorOf(_ any, err error) error { return err }

var outageCalls = map[string]func(outageCaller) error{
	"get":          func(c outageCaller) error { return errorOf(c.Get(c.ctx, c.name)) },
	"serializable": func(c outageCaller) error { return errorOf(c.Get(c.ctx, c.name, clientv3.WithSerializable())) },
	"put":          func(c outageCaller) error { return errorOf(c.Put(c.ctx, c.name, "")) },
	"delete":       func(c outageCaller) error { return errorOf(c.Delete(c.ctx, c.name)) },
	"txn":          func(c outageCaller) error { return errorOf(c.Txn(c.ctx).Then(clientv3.OpPut(c.name, "")).Commit()) },
	"grant":        func(c outageCaller) error { return errorOf(c.Grant(c.ctx, 600)) },
	"revoke":       func(c outageCaller) error { return errorOf(c.Revoke(c.ctx, c.lease)) },
	"keep-alive":   func(c outageCaller) error { return errorOf(c.KeepAliveOnce(c.ctx, c.lease)) },
	"time-to-live": func(c outageCaller) error { return errorOf(c.TimeToLive(c.ctx, c.lease)) },
	"leases":       func(c outageCaller) error { return errorOf(c.Leases(c.ctx)) },
	"members":      func(c outageCaller) error { return errorOf(c.MemberList(c.ctx)) },
	"alarms":       func(c outageCaller) error { return errorOf(c.AlarmList(c.ctx)) },
	"roles":        func(c outageCaller) error { return errorOf(c.RoleList(c.ctx)) },
	"add role":     func(c outageCaller) error { return errorOf(c.RoleAdd(c.ctx, c.name)) },
	"watch": func(c outageCaller) error {
		if r := <-c.Watch(c.ctx, c.name, clientv3.WithCreatedNotify()); !r.Created {
			return fmt.Errorf("the watcher was not created: %v", r.Err())
		}
		return nil
	},
	"lock": func(c outageCaller) error {
		s, err := concurrency.NewSession(c.Client, concurrency.WithContext(c.ctx))
		if err != nil {
			return err
		}
		return concurrency.NewMutex(s, c.name).Lock(c.ctx)
	},
}

// An outage begins with a fault, which returns its repair. Clients can always reach the first member.
type outage struct {
	length time.Duration
	fault  func(c *swapCluster, program string) (repair func())
}

// The lengths are not close to multiples of the request timeout, where results depend on the duration of an election.
var outages = map[string]outage{
	"one member is down":   {2 * time.Second, stopMembers(1)},
	"two members are down": {16 * time.Second, stopMembers(2)},
	"short freeze":         {2 * time.Second, freezeMajority},
	"long freeze":          {26 * time.Second, freezeMajority},
	"restarted cluster": {20 * time.Second, func(c *swapCluster, program string) func() {
		repair := stopMembers(2)(c, program)
		c.members[0].Kill()
		c.start(c.members[0], program)
		wait.For(c.t, "the member to listen", func() bool {
			conn, err := net.Dial("tcp", strings.TrimPrefix(c.members[0].clients, "https://"))
			return err == nil && conn.Close() == nil
		})
		return repair
	}},
}

func stopMembers(n int) func(*swapCluster, string) func() {
	return func(c *swapCluster, program string) func() {
		for _, m := range c.members[1 : 1+n] {
			m.Kill()
		}
		if n > 1 {
			c.awaitNoLeader()
		} else {
			c.awaitHealthy(c.members[0])
		}
		return func() { c.run(program, c.members[1:1+n]...) }
	}
}

func freezeMajority(c *swapCluster, _ string) func() {
	signal := func(s syscall.Signal) {
		for _, m := range c.members[1:] {
			m.Signal(s)
		}
	}
	signal(syscall.SIGSTOP)
	c.awaitNoLeader()
	return func() { signal(syscall.SIGCONT) }
}

func (c *swapCluster) awaitNoLeader() {
	client := c.connect("root", c.members[0])
	wait.For(c.t, "the loss of the leader", func() bool {
		s, err := client.Status(c.t.Context(), c.members[0].clients)
		return err == nil && s.Leader == 0
	})
}

// results makes each call during the outage, with each number of attempts (0 is the default), and with one endpoint and all.
func (o outage) results(t *testing.T, program string, attempts ...uint) map[string]error {
	c := newSwapCluster(t, program, 3)
	c.run(program, c.members...)
	root := c.connect("root")
	var calling sync.WaitGroup
	var mu sync.Mutex
	var starts []func()
	results := map[string]error{}
	for kind, call := range outageCalls {
		for _, n := range attempts {
			for _, members := range [][]*swapMember{c.members[:1], c.members} {
				name := fmt.Sprintf("%s, MaxUnaryRetries %d, %d endpoints", kind, n, len(members))
				lease, err := root.Grant(t.Context(), 600)
				want(t, err)
				starts = append(starts, func() {
					client := c.connectWith(clientv3.Config{MaxUnaryRetries: n}, "root", members...)
					calling.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
						defer cancel()
						err := call(outageCaller{client, ctx, name, lease.ID})
						mu.Lock()
						defer mu.Unlock()
						results[name] = err
					})
				})
			}
		}
	}
	repair := o.fault(c, program)
	for _, start := range starts {
		start()
	}
	time.Sleep(o.length)
	repair()
	calling.Wait()
	for _, m := range c.members {
		m.Kill()
	}
	return results
}

func TestOutage_ServesWhatEtcdServes(t *testing.T) {
	forEachEtcd(t, func(t *testing.T, etcd string) {
		for _, name := range testenv.Sample(t, 2, slices.Sorted(maps.Keys(outages))) {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				o := outages[name]
				theirs, ours := o.results(t, etcd, 0, 1, 3), o.results(t, process.Binary(t), 0, 1, 3)
				if strings.Contains(run(t, etcd, "--version"), "etcd Version: 3.4.") {
					// That version lists its members without a quorum: it ignores the request for a linearizable list.
					maps.DeleteFunc(theirs, func(call string, _ error) bool { return strings.HasPrefix(call, "members,") })
				}
				served := 0
				for call, err := range theirs {
					if err != nil {
						continue
					}
					served++
					if ours[call] != nil {
						t.Errorf("%s: %v", call, ours[call])
					}
				}
				t.Logf("etcd served %d of %d calls", served, len(theirs))
				if served == 0 {
					t.Error("there is nothing to compare")
				}
			})
		}
	})
}

func TestOutage_IsOutlastedWithThreeAttempts(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for call, err := range (outage{4 * time.Second, freezeMajority}).results(t, process.Binary(t), 3) {
		if err != nil {
			t.Errorf("%s: %v", call, err)
		}
	}
}
