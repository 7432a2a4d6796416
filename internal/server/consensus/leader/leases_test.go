package leader

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// testCluster is a cluster with one state machine and several leaders, which lead
// in turn. A command is applied at once, in the term that the test has set, and
// all of them observe it.
type testCluster struct {
	t         *testing.T
	machine   *state.Machine
	leases    []*Leases
	deadlines []*Deadlines
	began     time.Time

	mu struct {
		sync.Mutex
		term     state.Term
		hold     chan struct{} // blocks proposals until it is closed
		slow     time.Duration // duration of a barrier
		barrier  error         // returned by Barrier
		propose  error         // returned by Propose
		commands int
	}
}

func newTestCluster(t *testing.T) *testCluster {
	machine, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { machine.Close() })
	c := &testCluster{t: t, machine: machine, began: time.Now()}
	c.mu.term = 1
	return c
}

func (c *testCluster) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *testCluster) View() *state.View { return c.machine.View() }

func (c *testCluster) Barrier(ctx context.Context) error {
	c.mu.Lock()
	slow, err := c.mu.slow, c.mu.barrier
	c.mu.Unlock()
	if slow > 0 {
		select {
		case <-time.After(slow):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return err
}

func (c *testCluster) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	c.mu.Lock()
	hold := c.mu.hold
	c.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return state.Outcome{}, ctx.Err()
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.propose != nil {
		return state.Outcome{}, c.mu.propose
	}
	c.mu.commands++
	before := c.View()
	applied, _ := c.machine.Applied()
	outcomes, err := c.machine.Apply([]state.Entry{{Index: applied + 1, Term: c.mu.term, Commands: [][]byte{command}, NeedsOutcomes: true}})
	if err != nil {
		return state.Outcome{}, err
	}
	for _, l := range c.leases {
		l.Observe(outcomes)
	}
	for _, d := range c.deadlines {
		d.Observe(before, c.View())
	}
	return outcomes[0], nil
}

// commands returns the number of applied commands.
func (c *testCluster) commands() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.commands
}

func (c *testCluster) do(kind state.Kind, q state.Command) state.Outcome {
	c.t.Helper()
	q.Kind = kind
	command, err := q.Append(nil)
	if err != nil {
		c.t.Fatal(err)
	}
	out, err := c.Propose(c.t.Context(), command)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func (c *testCluster) grant(id, ttl int64) {
	c.t.Helper()
	c.do(state.LeaseGrant, state.Command{Request: &pb.LeaseGrantRequest{ID: id, TTL: ttl}})
}

func (c *testCluster) revoke(id int64) {
	c.t.Helper()
	c.do(state.LeaseRevoke, state.Command{Request: &pb.LeaseRevokeRequest{ID: id}})
}

func (c *testCluster) ids() (ids []int64) {
	for l := range c.View().Leases() {
		ids = append(ids, int64(l.ID))
	}
	return ids
}

// at sleeps until a time since the start, and checks which leases exist then.
func (c *testCluster) at(moment time.Duration, want ...int64) {
	c.t.Helper()
	time.Sleep(moment - time.Since(c.began)) // of the bubble
	synctest.Wait()
	if got := c.ids(); !slices.Equal(got, want) {
		c.t.Fatalf("after %v: leases %v, want %v", moment, got, want)
	}
}

// testLeader is a member that can lead a testCluster.
type testLeader struct {
	*Leases
	*testCluster
	leadership Leadership
	ended      chan error
}

func (c *testCluster) newLeader(o LeaseOptions) *testLeader { return c.newLeaderOf(c, o) }

func (c *testCluster) newLeaderOf(cluster Cluster, o LeaseOptions) *testLeader {
	m := &testLeader{testCluster: c, ended: make(chan error, 1)}
	m.Leases = NewLeases(o, &m.leadership, cluster)
	c.leases = append(c.leases, m.Leases)
	ctx, stop := context.WithCancel(context.Background())
	go func() { m.ended <- m.leadership.Run(ctx, m.Run) }()
	c.t.Cleanup(func() {
		stop()
		if err := <-m.ended; err != nil {
			c.t.Error(err)
		}
	})
	return m
}

// lead makes m the leader of a term.
func (m *testLeader) lead(term state.Term) {
	m.testCluster.set(func() { m.testCluster.mu.term = term })
	m.leadership.SetTerm(term)
	synctest.Wait()
}

func (m *testLeader) renew(want int64, ids ...state.LeaseID) {
	m.t.Helper()
	ttls, err := m.Renew(m.t.Context(), ids)
	if err != nil {
		m.t.Fatal(err)
	}
	for i, ttl := range ttls {
		if ttl != want {
			m.t.Fatalf("lease %d renewed for %d, want %d", ids[i], ttl, want)
		}
	}
}

func (m *testLeader) left(id state.LeaseID, want int64) {
	m.t.Helper()
	left, err := m.Remaining(m.t.Context(), []state.LeaseID{id})
	if err != nil || left[0] != want {
		m.t.Fatalf("%v left of lease %d, %v; want %d", left, id, err, want)
	}
}

const slack = 150 * time.Millisecond // more than LeaseOptions.Pause

func TestLeases_ExpireAfterTheirTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		metrics := new(metric.Registry)
		m := c.newLeader(LeaseOptions{Metrics: metrics})
		c.grant(1, 10) // before the first election
		m.lead(1)
		c.grant(2, 10)
		c.grant(3, 5)
		c.grant(4, 5)
		c.grant(5, 9_000_000_000)
		m.left(5, 9_000_000_000)
		m.left(6, -1)

		c.at(4*time.Second, 1, 2, 3, 4, 5)
		m.renew(5, 3)
		m.renew(0, 6)
		m.left(3, 5)
		m.left(4, 1)
		c.revoke(2)
		m.renew(0, 2)
		c.grant(2, 60) // a new lease with the same id
		c.at(5*time.Second-time.Millisecond, 1, 2, 3, 4, 5)
		c.at(5*time.Second+slack, 1, 2, 3, 5)
		c.at(9*time.Second-time.Millisecond, 1, 2, 3, 5)
		c.at(9*time.Second+slack, 1, 2, 5)
		c.at(11*time.Second-time.Millisecond, 1, 2, 5) // with the grace of a new term
		c.at(11*time.Second+slack, 2, 5)
		renewed, expired := metrics.Value("etcd_debugging_lease_renewed_total"), metrics.Value("etcd_debugging_server_lease_expired_total")
		if renewed != 1 || expired != 3 {
			t.Errorf("%v renewed, %v expired", renewed, expired)
		}
	})
}

func TestLeases_ExpireOnlyByTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		a, b := c.newLeader(LeaseOptions{}), c.newLeader(LeaseOptions{})
		a.lead(2)
		c.grant(1, 10)

		// b is elected, which a does not know, and renews the lease.
		c.at(8*time.Second, 1)
		b.lead(3)
		b.renew(10, 1)
		c.at(17*time.Second, 1)
		a.leadership.SetTerm(0)
		synctest.Wait()
		if _, err := a.Renew(t.Context(), []state.LeaseID{1}); fault.Of(err) != fault.NotLeader {
			t.Errorf("renewal by a former leader: %v", err)
		}
		if _, err := a.Remaining(t.Context(), []state.LeaseID{1}); fault.Of(err) != fault.NotLeader {
			t.Errorf("query of a former leader: %v", err)
		}
		c.at(19*time.Second-time.Millisecond, 1) // a renewal does not remove the grace
		c.at(19*time.Second + slack)
	})
}

// The leader loses its leadership during the barrier of a renewal.
func TestRenew_IsAnsweredOnlyByTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		m.lead(2)
		c.grant(1, 10)
		for name, disturb := range map[string]func(){
			"deposed":        func() { m.leadership.SetTerm(0) },
			"elected again":  func() { m.lead(3) },
			"without quorum": func() { c.set(func() { c.mu.barrier = errors.New("no quorum") }) },
		} {
			c.set(func() { c.mu.slow = time.Second })
			answered := make(chan error)
			go func() {
				_, err := m.Renew(t.Context(), []state.LeaseID{1})
				answered <- err
			}()
			synctest.Wait()
			disturb()
			if name == "without quorum" {
				c.set(func() { c.mu.slow = 0 })
				if _, err := m.Renew(t.Context(), []state.LeaseID{1}); err == nil {
					t.Error("renewed without a quorum")
				}
			}
			if err := <-answered; name != "without quorum" && fault.Of(err) != fault.NotLeader {
				t.Errorf("%s: %v", name, err)
			}
			c.set(func() { c.mu.slow, c.mu.barrier = 0, nil })
			m.lead(2)
			m.renew(10, 1)
		}
	})
}

// A new leader has not applied all entries of earlier terms.
func TestLeases_StartAfterABarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		c.set(func() { c.mu.barrier = fault.NoLeader })
		m.lead(2)
		c.grant(1, 5)
		c.at(20*time.Second, 1)
		if _, err := m.Renew(t.Context(), []state.LeaseID{1}); fault.Of(err) != fault.NotLeader {
			t.Errorf("renewed before the barrier: %v", err)
		}
		c.set(func() { c.mu.barrier = nil })
		c.at(20*time.Second+slack, 1)
		m.renew(5, 1)
		c.at(26*time.Second, 1)
		c.at(26*time.Second + 2*slack)
	})
}

// clusterDuringLoad calls apply when a new leader has taken the view from which
// it loads the leases.
type clusterDuringLoad struct {
	*testCluster
	apply func()
}

func (c *clusterDuringLoad) View() *state.View {
	view, apply := c.testCluster.View(), c.apply
	if apply != nil {
		c.apply = nil
		apply()
	}
	return view
}

// Loading many leases takes a second, and the apply loop must not wait for it.
func TestLeases_CanChangeWhileALeaderLoadsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &clusterDuringLoad{testCluster: newTestCluster(t)}
		for id := range int64(3) {
			c.grant(id+1, 5)
		}
		m := c.newLeaderOf(c, LeaseOptions{})
		c.apply = func() {
			if !m.Leases.mu.TryLock() {
				t.Error("the lock is held while the leases are loaded")
				return
			}
			m.Leases.mu.Unlock()
			c.revoke(1)
			c.revoke(2)
			c.grant(2, 60)
			c.grant(4, 5)
			c.grant(5, 5)
			c.revoke(5)
		}
		m.lead(2)
		m.left(1, -1)
		m.left(2, 60)
		m.left(3, 5)
		m.left(4, 5)
		m.left(5, -1)
		c.at(5*time.Second+slack, 2, 3) // 3 has the grace of a new term
		c.at(6*time.Second+slack, 2)
	})
}

func TestRenew_WaitsForAProposedExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		m.lead(2)
		c.grant(1, 5)
		c.grant(2, 60)
		open := make(chan struct{})
		c.set(func() { c.mu.hold = open })
		c.at(6*time.Second, 1, 2)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if _, err := m.Renew(ctx, []state.LeaseID{1}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("renewed while its expiry was proposed: %v", err)
		}
		cancel()
		m.renew(60, 2)

		answered := make(chan []int64)
		go func() {
			ttls, err := m.Renew(t.Context(), []state.LeaseID{2, 1})
			if err != nil {
				t.Error(err)
			}
			answered <- ttls
		}()
		synctest.Wait()
		close(open)
		if ttls := <-answered; !slices.Equal(ttls, []int64{60, 0}) {
			t.Errorf("renewed for %v", ttls)
		}
		c.at(8*time.Second, 2)
	})
}

// Leases are revoked and granted between a renewal and its barrier.
func TestRenew_SeesChangesBeforeTheBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		m.lead(2)
		c.grant(1, 5)
		c.set(func() { c.mu.slow = time.Second })
		go func() {
			synctest.Wait()
			c.revoke(1)
		}()
		m.renew(0, 1, 2)

		go func() {
			synctest.Wait()
			c.grant(3, 7)
		}()
		m.renew(7, 3)

		go func() {
			synctest.Wait()
			c.revoke(3)
			c.grant(3, 9)
		}()
		m.renew(9, 3)
	})
}

// Leaders change more often than a lease expires.
func TestLongLeases_ExpireDespiteElections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		a, b := c.newLeader(LeaseOptions{}), c.newLeader(LeaseOptions{})
		a.lead(2)
		c.grant(1, 3600)
		c.grant(2, 3600)
		c.grant(3, 299) // short
		c.at(11*time.Minute, 1, 2)
		a.renew(3600, 2) // the checkpoint is removed before the response
		for l := range c.View().Leases() {
			if want := map[state.LeaseID]int64{1: 3000, 2: 0}[l.ID]; l.Remaining != want {
				t.Errorf("lease %d: checkpoint of %d seconds, want %d", l.ID, l.Remaining, want)
			}
		}
		leaders := []*testLeader{a, b}
		for n := range 5 {
			leaders[n%2].leadership.SetTerm(0)
			leaders[(n+1)%2].lead(state.Term(3 + n))
			time.Sleep(6 * time.Minute)
		}
		// A term of six minutes has its last checkpoint after 256 s. Only the last grace counts.
		b.left(1, 3600-10*60-4*256-6*60+1)
	})
}

func TestExpiry_IsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		m.lead(2)
		c.grant(1, 5)
		c.set(func() { c.mu.propose = fault.TooManyRequests })
		c.at(20*time.Second, 1)
		c.set(func() { c.mu.propose = nil })
		c.at(20*time.Second + slack)
	})
}

func TestExpiry_IsSuspendedByACorruptAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		m.lead(2)
		c.grant(1, 5)
		alarm := func(action pb.AlarmRequest_AlarmAction) {
			c.do(state.Alarm, state.Command{Request: &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT}})
		}
		alarm(pb.AlarmRequest_ACTIVATE)
		c.at(20*time.Second, 1)
		alarm(pb.AlarmRequest_DEACTIVATE)
		c.at(25*time.Second, 1) // the timers start anew
		c.at(26*time.Second + 2*slack)
	})
}

func TestExpiry_IsBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{Batch: 100})
		m.lead(2)
		for id := range int64(2000) {
			c.grant(id+1, 5)
		}
		c.set(func() { c.mu.commands = 0 })
		c.at(5*time.Second + 2*slack)
		c.set(func() {
			if c.mu.commands > 25 {
				t.Errorf("%d commands to expire 2000 leases", c.mu.commands)
			}
		})
	})
}

func TestSortByEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{})
		for id, ttl := range []int64{50, 30, 40} {
			c.grant(int64(id+1), ttl)
		}
		ids := []state.LeaseID{1, 2, 3}
		if m.SortByEnd(ids); !slices.Equal(ids, []state.LeaseID{1, 2, 3}) {
			t.Errorf("without a leader: %v", ids)
		}
		m.lead(2)
		if m.SortByEnd(ids); !slices.Equal(ids, []state.LeaseID{2, 3, 1}) {
			t.Errorf("on the leader: %v", ids)
		}
	})
}

// Random grants, renewals, revocations and elections: each lease must live as
// long as it was promised, and not much longer.
func TestRandomLeases(t *testing.T) {
	first := testenv.Seed(t)
	for run := range 20 {
		seed := first + uint64(run)
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { randomLeases(t, seed) }) })
	}
}

func randomLeases(t *testing.T, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 0))
	c := newTestCluster(t)
	o := LeaseOptions{Checkpoint: 20 * time.Second, Batch: 1 + r.IntN(4)}
	leaders := []*testLeader{c.newLeader(o), c.newLeader(o)}
	now, term := leaders[0], state.Term(1)
	now.lead(term)

	type lifetime struct {
		ttl           time.Duration
		from, longest time.Time // promised until from+ttl; gone by longest, if no leader changes
	}
	lives := map[int64]*lifetime{}
	for range 300 {
		switch n := r.IntN(20); {
		case n < 6:
			id, ttl := r.Int64N(1<<40)+1, 1+r.Int64N(60)
			c.grant(id, ttl)
			d := time.Duration(ttl) * time.Second
			lives[id] = &lifetime{d, time.Now(), time.Now().Add(d)}
		case n < 16:
			for id, l := range lives {
				before := time.Now()
				ttls, err := now.Renew(t.Context(), []state.LeaseID{state.LeaseID(id)})
				if err != nil {
					t.Fatal(err)
				}
				if ttls[0] == 0 {
					if time.Now().Before(l.from.Add(l.ttl)) {
						t.Fatalf("lease %d of %v ended %v after its last renewal", id, l.ttl, time.Since(l.from))
					}
					delete(lives, id)
				} else {
					l.from, l.longest = before, time.Now().Add(l.ttl)
				}
				break
			}
		case n < 17:
			for id := range lives {
				c.revoke(id)
				delete(lives, id)
				break
			}
		case n < 18:
			now.leadership.SetTerm(0)
			term++
			now = leaders[r.IntN(2)]
			now.lead(term)
			for _, l := range lives { // at most all of its time again, and the grace
				l.longest = time.Now().Add(l.ttl + time.Second)
			}
		}
		time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
		synctest.Wait()
		for id, l := range lives {
			_, exists := c.View().Lease(state.LeaseID(id))
			if end := l.from.Add(l.ttl); !exists && time.Now().Before(end) {
				t.Fatalf("lease %d of %v ended %v too early", id, l.ttl, time.Until(end))
			}
			if exists && time.Since(l.longest) > time.Second {
				t.Fatalf("lease %d of %v is not expired %v after its TTL", id, l.ttl, time.Since(l.longest))
			}
			if !exists {
				delete(lives, id)
			}
		}
	}
}

func TestExpiry_DeletesLargeLeasesOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leases = 3
		c := newTestCluster(t)
		for id := range int64(leases) {
			c.grant(id+1, 5)
			txn := new(pb.TxnRequest)
			for i := range expiryKeysMax/2 + 1 {
				put := &pb.PutRequest{Key: fmt.Appendf(nil, "%d/%d", id, i), Lease: id + 1}
				txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			}
			c.do(state.Txn, state.Command{Request: txn})
		}
		c.set(func() { c.mu.commands = 0 })
		c.newLeader(LeaseOptions{Checkpoint: time.Hour}).lead(2)
		c.at(10 * time.Second)
		if got := c.commands(); got < leases {
			t.Errorf("%d commands to expire %d large leases", got, leases)
		}
	})
}
