// Package registrar keeps an instance of a service registered, for the command register and for client.Register.
package registrar

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// retryInterval is the time between attempts while the store is unavailable.
const retryInterval = 500 * time.Millisecond

// Monitor checks an instance until ctx ends, and reports its health.
type Monitor func(ctx context.Context, report func(error))

// Options configures an Agent. Registration and Logf are required.
type Options struct {
	Registration services.Registration // see Prepare
	Logf         func(format string, args ...any)

	// MonitorOf returns the monitor for the complete address, or nil. An instance with a monitor gets no traffic before
	// the first report.
	MonitorOf func(addr string) Monitor

	// Note is called for each heartbeat. Unless its result is empty, it replaces the note of the registration.
	Note func() string

	// KeepTrying retries a rejected registration unless that was the very first attempt.
	KeepTrying bool

	// Rejected, if not nil, receives each new rejection that is retried, instead of Logf.
	Rejected func(error)
}

// An Agent keeps the store informed about one instance. Checks, the election and two watches each have a
// goroutine that updates the agent and wakes the heartbeat, which alone writes the keys.
type Agent struct {
	// Immutable after Start.
	conn     *cluster.Conn
	options  Options
	stop     func()        // ends all goroutines and waits for them; may be called repeatedly
	wake     chan struct{} // capacity 1: a heartbeat is due
	reelect  chan struct{} // capacity 1: eligible may have changed
	rejected chan error    // capacity 1: the store has rejected the first registration

	tried     context.Context // ends when an attempt to register has ended without a rejection
	markTried context.CancelFunc

	mu struct {
		sync.Mutex
		base     *services.Registration // nil until the address is known
		failing  string                 // according to the monitor
		declared string                 // by SetHealth
		stopping bool
		status   services.Status // according to the last heartbeat
		offered  bool            // a heartbeat that may have given it traffic has had no response
		routed   time.Time       // when it last got traffic
		held     *lock.Held      // the election's lock; nil unless the instance leads
	}
}

// Start starts an agent. The caller must call Finish or Stop.
func Start(conn *cluster.Conn, o Options) *Agent {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	a := &Agent{
		conn: conn, options: o, stop: func() { cancel(); wg.Wait() },
		wake: make(chan struct{}, 1), reelect: make(chan struct{}, 1), rejected: make(chan error, 1),
	}
	a.tried, a.markTried = context.WithCancel(context.Background())
	wg.Go(func() {
		r, ok := a.complete(ctx)
		if !ok {
			return
		}
		if _, err := netip.ParseAddrPort(r.Addr); err != nil && r.Addr != "" {
			a.Logf("the address is a host name, so DNS has only SRV records for this instance")
		}
		stopChecks := a.announce(ctx, r)
		wg.Go(func() { a.followAddress(ctx, r, stopChecks) })
		if r.Leader {
			wg.Go(func() { a.campaign(ctx, r) })
		}
		wg.Go(func() { a.follow(ctx, r, services.MarkKey(r.Service, r.ID)) })
		wg.Go(func() { a.follow(ctx, r, services.RecordKey(r.Service, r.ID)) })
		a.beat(ctx)
	})
	return a
}

// announce makes the heartbeats send a complete registration, and checks its address until stopChecks is called.
func (a *Agent) announce(ctx context.Context, r services.Registration) (stopChecks func()) {
	var monitor Monitor
	if a.options.MonitorOf != nil {
		monitor = a.options.MonitorOf(r.Addr)
	}
	a.update(func() {
		a.mu.base = &r
		if monitor != nil {
			a.mu.failing = "starting"
		}
	})
	ctx, cancel := context.WithCancel(ctx)
	var checks sync.WaitGroup
	if monitor != nil {
		checks.Go(func() { monitor(ctx, func(err error) { a.update(func() { a.mu.failing = reasonOf(err) }) }) })
	}
	return func() { cancel(); checks.Wait() }
}

// followAddress announces each new address of the machine, if the agent has chosen the host of r. When ctx ends, it stops the checks.
func (a *Agent) followAddress(ctx context.Context, r services.Registration, stopChecks func()) {
	defer func() { stopChecks() }()
	first, err := netip.ParseAddrPort(r.Addr)
	if err != nil || !strings.HasPrefix(a.options.Registration.Addr, ":") || !isAssigned(first.Addr()) {
		<-ctx.Done()
		return
	}
	find := func() (netip.Addr, error) { return localAddress(ctx, a.conn.Store.Conn, a.conn.Timeout) }
	for ip := first.Addr(); ; {
		next, ok := awaitNewAddress(ctx, ip, r.TTL/3, isAssigned, find)
		if !ok {
			return
		}
		a.Logf("the address of this machine has changed from %v to %v", ip, next)
		stopChecks()
		ip, stopChecks = next, a.announce(ctx, withHost(a.options.Registration, next.String()))
	}
}

// Logf logs a message about the instance.
func (a *Agent) Logf(format string, args ...any) {
	r := &a.options.Registration
	a.options.Logf("%s/%s: "+format, append([]any{r.Service, r.ID}, args...)...)
}

// Stop ends the heartbeats, and leaves the registration to expire. It may be called repeatedly.
func (a *Agent) Stop() { a.stop() }

// Finish ends the heartbeats and removes the instance. With a failure, the instance stays listed with that reason until
// its record expires.
func (a *Agent) Finish(failure string) (err error) {
	a.stop()
	ctx, cancel := context.WithTimeout(context.Background(), a.conn.Timeout)
	defer cancel()
	r, ok := a.Registration()
	if ok && failure == "" {
		_, err = services.Deregister(ctx, a.conn.Store, &r)
	} else if ok {
		r.Failing = services.Line(failure)
		_, err = services.Heartbeat(ctx, a.conn.Store, &r)
	}
	a.resign(ctx)
	return err
}

// update changes the agent, and causes a heartbeat.
func (a *Agent) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	wake.Up(a.wake)
	wake.Up(a.reelect)
}

// SetHealth takes the instance out of traffic, whatever its monitor reports. A nil error undoes that.
func (a *Agent) SetHealth(err error) {
	a.update(func() { a.mu.declared = reasonOf(err) })
}

func reasonOf(err error) string {
	if err == nil {
		return ""
	}
	return cmp.Or(services.Line(err.Error()), "unhealthy")
}

// Withdraw takes the instance out of traffic for good. The channel delivers when its clients have had time to notice.
func (a *Agent) Withdraw(wait time.Duration) <-chan time.Time {
	a.update(func() {
		a.mu.stopping = true
		if time.Since(a.mu.routed) > wait && a.mu.status != services.Passing && !a.mu.offered {
			wait = 0
		}
	})
	if wait > 0 {
		a.Logf("stopping the command in %v", wait)
	}
	return time.After(wait)
}

// Rejected delivers the error with which the store has rejected the first registration. The heartbeats have then ended.
func (a *Agent) Rejected() <-chan error { return a.rejected }

// AwaitFirstAttempt returns the rejection of the first registration, if any. An outage is not a rejection.
func (a *Agent) AwaitFirstAttempt(ctx context.Context) error {
	select {
	case err := <-a.rejected:
		return err
	case <-a.tried.Done():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Registration returns the next heartbeat, or false if the address is not known yet.
func (a *Agent) Registration() (services.Registration, bool) {
	note := a.note()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.base == nil {
		return services.Registration{}, false
	}
	r := *a.mu.base
	r.Failing = cmp.Or(a.mu.declared, a.mu.failing)
	if a.mu.stopping {
		r.Failing = services.Stopping
	}
	if a.mu.held != nil {
		r.LeaderLease = a.mu.held.Lease
	}
	r.Note = note
	available := r.Failing == "" && (!r.Leader || a.mu.held != nil)
	a.mu.offered = a.mu.offered || available
	return r, true
}

func (a *Agent) note() string {
	if a.options.Note == nil {
		return a.options.Registration.Note
	}
	return cmp.Or(a.options.Note(), a.options.Registration.Note)
}

// beat writes the registration after each change, until ctx ends. In between, it is renewed three times in each TTL.
func (a *Agent) beat(ctx context.Context) {
	var registered bool
	var logged string
	var causes failover.OutageCauses
	logChange := func(line string, err error) {
		if err == nil {
			causes.End()
		} else if causes.Add(err) {
			logged = ""
		}
		if line != logged {
			logged = line
			switch {
			case err == nil:
				a.Logf("%s", line)
			case permanent(err):
				a.logRejection(line, err)
			default:
				a.Logf("%s: %s", line, status.Convert(err).Message())
			}
		}
	}
	const unavailable = "the cluster is unavailable; retrying"
	keeper := txn.Keeper{Store: a.conn.Store, Failed: func(err error) { logChange(unavailable, err) }}
	defer keeper.Drop()
	for ctx.Err() == nil {
		store, releaseSlot := a.conn.Store, func() {}
		if keeper.IsLost() && !a.isFailing() {
			store, releaseSlot = store.WithoutSlots(), store.AwaitSlot(ctx)
		}
		select {
		case <-a.wake: // this heartbeat includes that change
		default:
		}
		r, _ := a.Registration()
		if r.Failing != "" { // if it cannot write that, its endpoint must expire
			keeper.Drop()
		}
		interval, sent, budget := r.TTL/3, time.Now(), a.conn.Store.Budget
		// Two hung members must leave time to try a third before the lease ends. A longer timeout relies on the pool
		// to leave a hung member.
		store = store.WithCallTimeout(store.BackgroundTimeout(min(a.conn.Timeout, max(r.TTL/4, time.Second))))
		result, err := services.Heartbeat(failover.Background(ctx), store, &r)
		releaseSlot()
		if ctx.Err() != nil {
			return
		}
		var line string
		switch {
		case err == nil:
			registered, line = true, describe(r, result.Status)
			a.setStatus(result.Status)
		case services.InUse(err):
			registered, line = true, "not registered until the ID is free: "+err.Error()
			a.setStatus("")
		case !permanent(err):
			interval, line = retryInterval+budget.Spend(interval), unavailable
		case registered, a.retriesRejection():
			line = "the heartbeat was rejected; retrying: " + err.Error()
		default:
			a.rejected <- err
			return
		}
		a.markTried()
		if result.Replaced != "" {
			logged = ""
			a.Logf("replaced the registration of another process with this ID (%s); "+
				"if that process still runs, give each its own --id", result.Replaced)
		}
		logChange(line, err)
		if err == nil {
			held := heartbeat.Holding{Parts: []*heartbeatpb.Holding{result.Standing.Holding}, Period: interval, Renewed: sent}
			keeper.Keep(ctx, held, a.wake, func(heartbeat.Result) bool {
				logChange(line, nil)
				return a.note() == r.Note
			})
			continue
		}
		if permanent(err) {
			keeper.Drop()
		}
		select {
		case <-ctx.Done():
			return
		case <-a.wake:
		case <-time.After(interval):
		}
	}
}

func (a *Agent) logRejection(line string, err error) {
	if a.options.Rejected != nil && !services.InUse(err) {
		a.options.Rejected(err)
	} else {
		a.Logf("%s", line)
	}
}

func (a *Agent) isFailing() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.failing != "" || a.mu.declared != "" || a.mu.stopping
}

func (a *Agent) retriesRejection() bool { return a.options.KeepTrying && a.tried.Err() != nil }

func (a *Agent) setStatus(status services.Status) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.status == services.Passing || (a.mu.offered && status == services.Failing) {
		a.mu.routed = time.Now()
	}
	a.mu.status, a.mu.offered = status, false
	wake.Up(a.reelect)
}

// permanent reports whether retrying cannot help.
func permanent(err error) bool { return kvstore.Denied(err) || errors.As(err, new(*kvstore.Error)) }

func describe(r services.Registration, status services.Status) string {
	switch {
	case status == services.Failing:
		return "out of traffic: " + r.Failing
	case status == services.Passing && r.Addr != "":
		return "passing at " + r.Addr
	}
	return string(status)
}

// follow causes a heartbeat when another process changes a key of the instance, and after each outage.
func (a *Agent) follow(ctx context.Context, r services.Registration, key string) {
	byOther := func(e *mvccpb.Event) bool { return !r.Claim.Granted(e.Kv.Lease) }
	// Heartbeats read the key too, and report the errors.
	_ = view.Follow(ctx, a.conn.Store, view.Options{
		Key: key, ProbeInterval: r.TTL,
		Apply: func(u view.Update) error {
			if u.Reset && a.conn.Store.Holdings.AreCarried() {
				return nil // the client's next heartbeat finds any change
			}
			if u.Reset || slices.ContainsFunc(u.Events, byOther) {
				wake.Up(a.wake)
			}
			return nil
		},
	})
}

// complete returns the registration with the host of its address. It returns false if ctx ends first, or if the
// store rejects the user.
func (a *Agent) complete(ctx context.Context) (services.Registration, bool) {
	r := a.options.Registration
	if !strings.HasPrefix(r.Addr, ":") {
		return withHost(r, ""), true
	}
	var retry pause.Backoff
	var causes failover.OutageCauses
	for {
		host, err := localAddress(ctx, a.conn.Store.Conn, a.conn.Timeout)
		switch {
		case err == nil:
			return withHost(r, host.String()), true
		case permanent(err) && !a.retriesRejection():
			a.rejected <- err
			return r, false
		case ctx.Err() != nil:
			return r, false
		case permanent(err):
			a.logRejection("the registration was rejected; retrying: "+err.Error(), err)
			pause.For(ctx, r.TTL)
		case causes.Add(err):
			a.Logf("the cluster is unavailable; retrying: %s", status.Convert(err).Message())
		}
		a.markTried()
		retry.Wait(ctx)
	}
}
