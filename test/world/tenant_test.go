//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A tenant is an application that must not notice planned work (G13). Unlike a program, it tolerates nothing: each call must
// succeed in time, and its jobs have one attempt and a long TTL, so that a lost claim is a job that never runs.
type tenant struct {
	*process
	frontend
}

// A frontend is a way in which a tenant uses the cluster.
type frontend interface {
	put(ctx context.Context, key string) error
	get(ctx context.Context, key string) error
	enqueue(ctx context.Context, body string, attempts int, delay time.Duration) error
}

// A coordinator is a frontend that also runs jobs, holds locks and registers.
type coordinator interface {
	work(ctx context.Context, handle func(body string)) error

	// lock waits for a lock. unlock fails if it was lost.
	lock(ctx context.Context, name string) (unlock func() error, _ error)

	register(ctx context.Context) (deregister func() error, _ error)
}

const (
	directTenantName  = "direct-tenant"
	proxyTenantName   = "proxy-tenant"
	httpTenantName    = "http-tenant"
	commandTenantName = "command-tenant"

	// tenancyName names the queue, the lock and the service that the tenants share.
	tenancyName = "tenants"
	claimTTL    = time.Minute

	// extraTime is how much longer than usual a call may take.
	extraTime = 2 * time.Second
)

var tenantNames = []string{directTenantName, proxyTenantName, httpTenantName, commandTenantName}

// tenancy is what the tenants have seen.
type tenancy struct {
	mu       sync.Mutex
	usual    map[string]time.Duration // the longest time before the first step, by activity
	waiting  map[string]time.Duration // when each job that has not run is due; 0 until its enqueue returns
	released time.Duration            // when the last holder began to release the lock
}

// startTenants starts the tenants of a planned run, and lets them measure their usual times. stop checks that all jobs have run.
func (w *world) startTenants() (stop func()) {
	if !isPlanned(w.schedule) {
		return func() {}
	}
	w.tenancy.usual, w.tenancy.waiting = map[string]time.Duration{}, map[string]time.Duration{}
	var stops []func()
	for _, name := range tenantNames {
		stops = append(stops, w.startTenant(name))
	}
	w.beBusy()
	time.Sleep(busyTime)
	ctx, cancel := context.WithCancel(w.ctx)
	w.running.Go(func() {
		for pause.For(ctx, time.Second) {
			if err := w.checkDueJobs(); err != nil {
				time.Sleep(extraTime) // so that the counts show whether the job is lost or only late
				w.unnoticed(fmt.Errorf("%w; the queue has %+v", err, w.countJobs()))
			}
		}
	})
	return func() {
		defer cancel()
		w.resting.Store(true)
		defer w.resting.Store(false)
		time.Sleep(delayMax + delayRounding + 2*extraTime) // for the last jobs to run, or to be overdue
		w.await(noLostJob, cleanupTime, w.checkAllJobsRan)
		together(stops...)
		if left := w.countJobs(); left != (jobCounts{}) {
			w.unnoticed(fmt.Errorf("jobs are left: %+v", left))
		}
	}
}

// startTenant starts one tenant. stop ends it in order.
func (w *world) startTenant(name string) (stop func()) {
	p := w.machines[name].start()
	ctx, cancel := context.WithCancel(p.ctx)
	w.running.Go(func() {
		_ = p.run(func(p *process) error {
			switch name {
			case httpTenantName:
				tenant{p, newHTTPFrontend(p)}.run(ctx, 400*time.Millisecond)
			case commandTenantName:
				tenant{p, commandFrontend{p}}.run(ctx, time.Second)
			default:
				c := p.connect(rootUser)
				defer c.Close()
				tenant{p, clientFrontend{p, c}}.run(ctx, 100*time.Millisecond)
			}
			return nil
		})
	})
	return func() {
		cancel()
		<-p.exited
	}
}

const (
	// delayMax is the longest delay of a job. It outlasts most steps.
	delayMax = 5 * time.Second

	// delayRounding is how much longer a delay may last without any planned work; see docs/reference/queues.md. Few jobs have a delay,
	// so the usual time of a delivery cannot be relied on to include it.
	delayRounding = time.Second
)

// run makes calls at an interval until running ends. It completes the calls that it has begun.
func (t tenant) run(running context.Context, interval time.Duration) {
	w, key := t.w, "/tenants/"+t.name
	var parts sync.WaitGroup
	defer parts.Wait()
	parts.Go(func() {
		w.load(running, 2*interval, func(*rand.Rand) {
			t.call("put", func(ctx context.Context) error { return t.put(ctx, key) })
			t.call("get", func(ctx context.Context) error { return t.get(ctx, key) })
		})
	})
	parts.Go(func() {
		w.load(running, interval, func(*rand.Rand) { parts.Go(func() { t.addJob(w.newRandom()) }) })
	})
	c, ok := t.frontend.(coordinator)
	if !ok {
		return
	}
	parts.Go(func() { t.stay(running, c) })
	parts.Go(func() { w.load(running, 2*interval, func(random *rand.Rand) { t.contend(c, random) }) })
	if t.name != podName { // G13 excludes the jobs of a worker that is stopped
		parts.Go(func() { t.check("work", c.work(running, t.runJob)) })
	}
}

func (t tenant) check(activity string, err error) {
	if err != nil {
		t.w.unnoticed(fmt.Errorf("%s: %s: %w", t.name, activity, err))
	}
}

// call checks the result and the time of a call.
func (t tenant) call(activity string, do func(context.Context) error) {
	ctx, cancel := context.WithTimeout(t.ctx, recoveryTime)
	defer cancel()
	began := t.w.now()
	t.check(activity, do(ctx))
	t.check(activity, t.w.checkTime(t.name+" "+activity, began))
	t.w.tally.add(checked+"calls during planned work", 1)
}

// checkTime returns an error if an activity that has just ended has taken too long. Before the first step, it records the usual time.
func (w *world) checkTime(activity string, began time.Duration) error {
	w.tenancy.mu.Lock()
	defer w.tenancy.mu.Unlock()
	if w.burstSteps.Load() == 0 {
		w.tenancy.usual[activity] = max(w.tenancy.usual[activity], w.now()-began)
	}
	return w.checkTimeLocked(activity, began)
}

func (w *world) checkTimeLocked(activity string, began time.Duration) error {
	usual, isKnown := w.tenancy.usual[activity]
	if !isKnown { // a pod, whose first calls also wait for its proxy
		usual = time.Second + 40*w.latency()
	}
	limit, took := usual+extraTime, w.now()-began
	if took <= limit {
		return nil
	}
	if w.redirection.isDistant.Load() {
		limit += 20 * w.standbyDistance()
	}
	if w.exempts("a late call or job during a cutover", min(took, w.now()-time.Duration(w.redirection.end.Load())) <= limit) {
		return nil
	}
	return fmt.Errorf("it has taken %v, and usually takes up to %v", took, usual)
}

func (t tenant) addJob(random *rand.Rand) {
	w, body := t.w, t.w.newName("job")
	var delay, rounding time.Duration
	if w.runs(jobsWorkload) && random.IntN(16) == 0 {
		body, delay, rounding = "delayed-"+body, between(random, 2*time.Second, delayMax).Round(time.Second), delayRounding
	}
	w.tenancy.mu.Lock()
	w.tenancy.waiting[body] = 0
	w.tenancy.mu.Unlock()
	t.call("enqueue", func(ctx context.Context) error { return t.enqueue(ctx, body, 1, delay) })
	w.tenancy.mu.Lock()
	defer w.tenancy.mu.Unlock()
	if _, ok := w.tenancy.waiting[body]; ok {
		w.tenancy.waiting[body] = w.now() + delay + rounding
	}
}

const deliveryActivity = "delivery"

func (t tenant) runJob(body string) {
	w := t.w
	w.tenancy.mu.Lock()
	due, isWaiting := w.tenancy.waiting[body]
	delete(w.tenancy.waiting, body)
	w.tenancy.mu.Unlock()
	if !isWaiting {
		t.check(body, errors.New("the job has run twice"))
	} else if due > 0 {
		t.check("the delivery of "+body, w.checkTime(deliveryActivity, due))
	}
	w.tally.add(checked+"jobs with one attempt", 1)
}

// checkDueJobs returns an error if a job is overdue.
func (w *world) checkDueJobs() error {
	w.tenancy.mu.Lock()
	defer w.tenancy.mu.Unlock()
	for body, due := range w.tenancy.waiting {
		if due == 0 {
			continue
		}
		if err := w.checkTimeLocked(deliveryActivity, due); err != nil {
			return fmt.Errorf("%s has reached no worker: %w", body, err)
		}
	}
	return nil
}

// checkAllJobsRan also covers the jobs that are never due.
func (w *world) checkAllJobsRan() error {
	w.tenancy.mu.Lock()
	defer w.tenancy.mu.Unlock()
	if len(w.tenancy.waiting) > 0 {
		return fmt.Errorf("these jobs have not run: %v", slices.Sorted(maps.Keys(w.tenancy.waiting)))
	}
	return nil
}

type jobCounts struct{ Waiting, Claimed, Delayed, Dead int }

func (w *world) countJobs() (counts jobCounts) {
	w.unnoticed(w.machines[observerName].start().run(func(p *process) error {
		return p.newHTTPClient(w.machines[proxyName], rootUser).callJSON(p.ctx, "GET "+tenancyQueue, "", &counts)
	}))
	return counts
}

// contend takes the shared lock for a moment. Its wait counts from the moment at which the lock was free.
func (t tenant) contend(c coordinator, random *rand.Rand) {
	w, began := t.w, t.w.now()
	unlock, err := c.lock(t.ctx, tenancyName)
	t.check("lock", err)
	w.tenancy.mu.Lock()
	began = max(began, w.tenancy.released)
	w.tenancy.mu.Unlock()
	t.check("lock", w.checkTime("lock", began))
	time.Sleep(between(random, 0, 100*time.Millisecond))
	w.tenancy.mu.Lock()
	w.tenancy.released = w.now()
	w.tenancy.mu.Unlock()
	t.call("unlock", func(context.Context) error { return unlock() })
}

// stay keeps a lock of its own and a registration until running ends. Both must last throughout, and then be gone at once.
func (t tenant) stay(running context.Context, c coordinator) {
	unlock, err := c.lock(t.ctx, t.name)
	t.check("lock", err)
	deregister, err := c.register(t.ctx)
	t.check("register", err)
	endpoint := "/kvorum/services/" + tenancyName + "/" + t.name
	var registered int64
	t.w.await(progress, recoveryTime, func() error {
		if registered = t.creationOf(endpoint); registered == 0 {
			return errors.New(t.name + " is not registered")
		}
		return nil
	})
	<-running.Done()
	if t.creationOf(endpoint) != registered {
		t.check("register", errors.New("the registration was lost"))
	}
	t.check("deregister", deregister())
	t.check("unlock", unlock())
	if t.creationOf(endpoint) != 0 || t.creationOf(t.name+"/", clientv3.WithPrefix()) != 0 {
		t.check("stop", errors.New("its registration or lock remains"))
	}
}

// creationOf returns the revision that has created a key, or 0.
func (t tenant) creationOf(key string, o ...clientv3.OpOption) int64 {
	r, err := t.w.observer.Get(t.ctx, key, o...)
	t.check("read "+key, err)
	if len(r.Kvs) == 0 {
		return 0
	}
	return r.Kvs[0].CreateRevision
}

// clientFrontend is package client.
type clientFrontend struct {
	p *process
	c *client.Client
}

func (f clientFrontend) put(ctx context.Context, key string) error {
	_, err := f.c.Put(ctx, key, "")
	return err
}

func (f clientFrontend) get(ctx context.Context, key string) error {
	_, err := f.c.Get(ctx, key)
	return err
}

func (f clientFrontend) enqueue(ctx context.Context, body string, attempts int, delay time.Duration) error {
	o := client.EnqueueOptions{Attempts: attempts, Delay: delay}
	if body[len(body)-1]%2 == 0 {
		_, err := f.c.EnqueueAll(ctx, tenancyName, []client.NewJob{{Body: []byte(body), EnqueueOptions: o}})
		return err
	}
	_, err := f.c.Enqueue(ctx, tenancyName, []byte(body), &o)
	return err
}

func (f clientFrontend) work(ctx context.Context, handle func(string)) error {
	return f.c.Work(ctx, tenancyName, func(_ context.Context, j client.Job) error {
		handle(string(j.Body))
		return nil
	}, &client.WorkOptions{TTL: claimTTL, Concurrency: 12})
}

func (f clientFrontend) lock(ctx context.Context, name string) (func() error, error) {
	l, err := f.c.Lock(ctx, name, nil)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(l.Context(), func() { f.p.checkLoss(l.Context(), oneLockHolder) })
	return func() error {
		stop()
		if err := l.Unlock(); !errors.Is(err, client.ErrLost) { // checkLoss judges a loss
			return err
		}
		return nil
	}, nil
}

func (f clientFrontend) register(ctx context.Context) (func() error, error) {
	r, err := f.c.Register(ctx, tenancyName, client.Instance{ID: f.p.name, Addr: f.p.address(80)}, nil)
	if err != nil {
		return nil, err
	}
	return r.Close, nil
}

// commandFrontend is the commands.
type commandFrontend struct{ p *process }

func (f commandFrontend) run(ctx context.Context, args ...string) error {
	_, err := f.p.command(ctx, rootUser, "", args...)
	return err
}

func (f commandFrontend) put(ctx context.Context, key string) error {
	return f.run(ctx, "put", key, "1")
}
func (f commandFrontend) get(ctx context.Context, key string) error { return f.run(ctx, "get", key) }

func (f commandFrontend) enqueue(ctx context.Context, body string, attempts int, delay time.Duration) error {
	return f.run(ctx, "enqueue", tenancyName, body, fmt.Sprint("--attempts=", attempts), fmt.Sprint("--delay=", delay))
}
