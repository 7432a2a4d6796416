//go:build process

package crash

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// recoveryGoal is how long a workload may stall with kvorum, by a route that leads to a working member.
const recoveryGoal = 10 * time.Second

var routeServers = map[string]func(*testing.T) (argv []string){
	"kvorum":   func(*testing.T) []string { return []string{kvorum, "server"} },
	"etcd 3.7": func(t *testing.T) []string { return []string{program.Etcd(t, "server")} },
	"etcd 3.4": func(t *testing.T) []string {
		if version, _ := exec.Command("etcd", "--version").Output(); !strings.Contains(string(version), "Version: 3.4.") {
			testenv.Missing(t, "etcd 3.4 is not in PATH: install Debian 12's etcd-server")
		}
		return []string{"etcd"}
	},
}

// routeFaults strike the leader, except that "dropped" strikes the open connections of all clients, for good.
var routeFaults = map[string]func(c *routedCluster, leader *resident) (undo func()){
	"killed": func(c *routedCluster, m *resident) func() {
		m.Kill()
		return func() { c.start(m) }
	},
	"frozen": func(c *routedCluster, m *resident) func() {
		m.Pause(c.t)
		return func() { m.Signal(syscall.SIGCONT) }
	},
	"cut off": func(_ *routedCluster, m *resident) func() {
		m.at.drop("tcp dport 2380", "tcp sport 2380")
		return m.at.permit
	},
	"dropped": func(c *routedCluster, _ *resident) func() {
		c.balancer.dropConnections(c.lan.subnet + "254")
		for _, m := range c.members {
			m.at.dropConnections(c.lan.subnet + "254")
		}
		return func() {}
	},
}

// TestRouteMatrix runs each workload by each route while a fault strikes. All routes share the cluster of a server and a
// fault. No event may be missed, and no write executed twice.
func TestRouteMatrix(t *testing.T) {
	testenv.Campaign(t)
	slog.SetLogLoggerLevel(slog.LevelWarn) // Register logs each change of health
	for server, argv := range routeServers {
		for fault, inject := range routeFaults {
			t.Run(server+"/"+fault, func(t *testing.T) {
				t.Parallel()
				c := newRoutedCluster(t, argv(t))
				c.startWorkloads()
				all := c.meters
				c.awaitProgress(all, "before the fault")
				for _, m := range all {
					m.reset()
				}

				undo := inject(c, c.members[0])
				<-time.After(recoveryGoal + 2*time.Second)
				promised := slices.DeleteFunc(slices.Clone(all), func(m *meter) bool {
					return server != "kvorum" || (m.route.onlyFirst && fault != "dropped")
				})
				c.awaitProgress(promised, "during the fault")
				undo()
				c.members[0].ready(t, clientOf(c.members[0].at))
				c.awaitProgress(all, "after the fault")
				c.finishWorkloads()

				c.logStalls()
				for _, m := range promised {
					if m.longest > recoveryGoal {
						t.Errorf("%s stalled for %.1f s", m, m.longest.Seconds())
					}
				}
			})
		}
	}
}

// routedCluster is three members and a balancer, each on its own machine, and the workloads of their clients.
type routedCluster struct {
	t        *testing.T
	lan      *lan
	balancer *machine
	members  []*resident           // the leader comes first
	control  *clusterclient.Client // no fault strikes its members or connections

	ctx     context.Context // ends the workloads
	stop    context.CancelFunc
	running sync.WaitGroup
	meters  []*meter
	checks  []func() // run after the workloads
}

func newRoutedCluster(t *testing.T, argv []string) *routedCluster {
	c := &routedCluster{t: t, lan: newLAN(t)}
	run(t, "ip", "address", "add", c.lan.subnet+"253/24", "dev", c.lan.name) // of the control client
	c.balancer = c.lan.machine(4)
	for i := 1; i <= 3; i++ {
		m := newResident(i, c.lan.machine(i))
		m.argv = argv
		c.members = append(c.members, m)
	}
	bootstrapResidents(t, c.members, func(*resident) []string { return defaultTimeouts })
	leader := harness.AwaitLeader(t, c.members, func(m *resident) bool { return harness.Leads(t.Context(), m.client, m.at.address+":2379") })
	c.members = append([]*resident{leader}, harness.Others(c.members, leader)...)
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.lan.subnet + "253")}}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return from.DialContext(ctx, "tcp", address)
	}
	c.control = c.connect(clusterclient.Config{Endpoints: c.endpoints()[1:], DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)}})
	return c
}

func (c *routedCluster) start(m *resident) {
	m.start(m.at, m.url, append([]string{harness.InitialCluster(c.members, (*resident).identity)}, defaultTimeouts...)...)
}

func (c *routedCluster) connect(cfg clusterclient.Config) *clusterclient.Client {
	own, err := clusterclient.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { own.Close() })
	return own
}

// A meter measures the longest time for which a workload has made no progress.
type meter struct {
	route    clientRoute
	workload string

	mu      sync.Mutex
	steps   int
	last    time.Time
	longest time.Duration
}

func (m *meter) String() string { return m.workload + " by " + m.route.name }

func (m *meter) step() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.steps++
	m.last, m.longest = time.Now(), max(m.longest, time.Since(m.last))
}

func (m *meter) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last, m.longest = time.Now(), 0
}

func (m *meter) count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.steps
}

// awaitProgress waits for two steps of each workload, since the first may have begun earlier.
func (c *routedCluster) awaitProgress(meters []*meter, when string) {
	var before []int
	for _, m := range meters {
		before = append(before, m.count())
	}
	for i, m := range meters {
		wait.For(c.t, fmt.Sprint(m, " ", when), func() bool { return m.count() >= before[i]+2 })
	}
}

func (c *routedCluster) logStalls() {
	for _, route := range clientRoutes {
		line := fmt.Sprintf("%-12s", route.name)
		for _, m := range c.meters {
			if m.route.name == route.name {
				line += fmt.Sprintf("  %s %4.1f s", m.workload, m.longest.Seconds())
			}
		}
		c.t.Log(line)
	}
}

const stepInterval = 400 * time.Millisecond

// repeat calls step with the numbers from 1, until the workloads end.
func (c *routedCluster) repeat(step func(ctx context.Context, n int)) {
	c.running.Go(func() {
		for n := 1; pause.For(c.ctx, stepInterval); n++ {
			ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
			step(ctx, n)
			cancel()
		}
	})
}

func (c *routedCluster) startWorkloads() {
	c.ctx, c.stop = context.WithCancel(c.t.Context())
	defer time.AfterFunc(timeout, c.stop).Stop()
	c.t.Cleanup(c.running.Wait)
	c.repeat(func(ctx context.Context, n int) { _, _ = c.control.Put(ctx, "/feed/n", fmt.Sprint(n)) }) // watchers check versions
	for _, route := range clientRoutes {
		cfg := route.open(c)
		measure := func(workload string) *meter {
			c.meters = append(c.meters, &meter{route: route, workload: workload, last: time.Now()})
			return c.meters[len(c.meters)-1]
		}
		// A balancer assigns these streams in turn, so one reaches the leader.
		for range c.members {
			c.watch(c.connect(cfg), measure("watch"))
		}
		own := c.connect(cfg)
		c.follow(own, measure("Follow"))
		c.register(own, measure("Register"))
		c.put(own, measure("put"))
		if c.members[0].argv[0] == kvorum { // etcd has no queues
			c.enqueue(own, measure("enqueue"))
		}
	}
}

func (c *routedCluster) finishWorkloads() {
	c.stop()
	c.running.Wait()
	for _, check := range c.checks {
		check()
	}
}

func (c *routedCluster) watch(own *clusterclient.Client, m *meter) {
	responses := own.Watch(c.ctx, "/feed/n", clientv3.WithRev(1), clientv3.WithCreatedNotify())
	if r := <-responses; !r.Created {
		c.t.Fatalf("%s was not created: %v", m, r.Err())
	}
	c.running.Go(func() {
		var version int64
		for r := range responses {
			for _, event := range r.Events {
				if event.Kv.Version != version+1 {
					c.t.Errorf("%s: version %d follows %d", m, event.Kv.Version, version)
				}
				version = event.Kv.Version
			}
			m.step()
		}
		if c.ctx.Err() == nil {
			c.t.Errorf("%s has ended", m)
		}
	})
}

func (c *routedCluster) follow(own *clusterclient.Client, m *meter) {
	type feed struct{ N int }
	var newest atomic.Int64
	folder, err := clusterclient.Follow(c.ctx, own, "/feed/", &clusterclient.FollowOptions[feed]{Apply: func(f feed) error {
		if int64(f.N) > newest.Swap(int64(f.N)) {
			m.step()
		}
		return nil
	}})
	if err != nil {
		c.t.Fatalf("%s: %v", m, err)
	}
	c.running.Go(func() {
		<-c.ctx.Done()
		folder.Close()
	})
}

// register changes the health of an instance whenever the control client has seen the last change.
func (c *routedCluster) register(own *clusterclient.Client, m *meter) {
	instance, err := own.Register(c.ctx, m.route.name, clusterclient.Instance{ID: "one", Addr: "192.0.2.1:80"}, nil)
	if err != nil {
		c.t.Fatalf("%s: %v", m, err)
	}
	healthy := true
	c.repeat(func(ctx context.Context, _ int) {
		if found, err := c.control.Resolve(ctx, m.route.name); err != nil || (len(found) > 0) != healthy {
			return
		}
		m.step()
		healthy = !healthy
		instance.SetHealth(map[bool]error{false: errors.New("unhealthy")}[healthy])
	})
}

// writes calls write with new names, and returns a check of how often each was executed.
func (c *routedCluster) writes(m *meter, write func(ctx context.Context, name string) error) (check func(executed map[string]int64)) {
	var acknowledged []string
	c.repeat(func(ctx context.Context, n int) {
		name := fmt.Sprint("/", m.route.name, "/", n, "/")
		if err := write(ctx, name); err == nil {
			acknowledged = append(acknowledged, name)
			m.step()
		} else if c.ctx.Err() == nil && !m.route.onlyFirst {
			c.t.Logf("%s: %v", m, err)
		}
	})
	return func(executed map[string]int64) {
		for name, n := range executed {
			if n > 1 {
				c.t.Errorf("%s: %s was executed %d times", m, name, n)
			}
		}
		for _, name := range acknowledged {
			if executed[name] == 0 {
				c.t.Errorf("%s: %s is lost", m, name)
			}
		}
	}
}

func (c *routedCluster) put(own *clusterclient.Client, m *meter) {
	check := c.writes(m, func(ctx context.Context, name string) error {
		_, err := own.Put(ctx, name, "")
		return err
	})
	c.checks = append(c.checks, func() {
		executed := map[string]int64{}
		for _, pair := range c.stored("/" + m.route.name + "/") {
			executed[string(pair.Key)] = pair.Version
		}
		check(executed)
	})
}

func (c *routedCluster) enqueue(own *clusterclient.Client, m *meter) {
	check := c.writes(m, func(ctx context.Context, name string) error {
		_, err := own.Enqueue(ctx, m.route.name, []byte(name), nil)
		return err
	})
	c.checks = append(c.checks, func() {
		executed, body := map[string]int64{}, regexp.MustCompile("/"+m.route.name+"/[0-9]+/")
		for _, pair := range c.stored("/kvorum/queues/" + m.route.name + "/") {
			if name := body.Find(pair.Value); name != nil {
				executed[string(name)]++
			}
		}
		check(executed)
	})
}

func (c *routedCluster) stored(prefix string) []*mvccpb.KeyValue {
	r, err := c.control.Get(c.t.Context(), prefix, clientv3.WithPrefix())
	if err != nil {
		c.t.Fatal(err)
	}
	return r.Kvs
}
