//go:build process

package world

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	recipe "github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/shell"
	"github.com/kvorum/kvorum/test/internal/model"
)

const (
	requestTimeout = 10 * time.Second
	healthTimeout  = 10 * time.Second
	ttl            = 10 * time.Second // of locks and jobs
)

// A program uses every part of package client, and records what it sees.
type program struct {
	*process
	client   *client.Client
	password string             // of client
	alerts   chan time.Duration // receives the length of a step that is about to begin

	succeeded sync.Map // the time.Time of the last success, by activity
}

// activities are what each program must keep succeeding at.
var activities = []string{"read", "write", "watch", "enqueue", "lock"}

func (p *program) succeed(activity string) { p.succeeded.Store(activity, time.Now()) }

// runProgram runs a program until a part of it fails.
func (w *world) runProgram(process *process) error {
	p := &program{process: process, password: w.passwordOf(shopUser), alerts: make(chan time.Duration)}
	p.client = process.connect(shopUser, process.adoptCallers())
	defer p.client.Close()
	defer p.panicIfDue()
	process.program.Store(p)

	var parts sync.WaitGroup
	ctx, cancel := context.WithCancelCause(p.ctx)
	for workload, all := range map[string][]func(context.Context) error{
		keysWorkload: {p.keys, p.watch, p.watchAtRandom}, jobsWorkload: {p.enqueue, p.work}, lockWorkload: {p.lock},
		registryWorkload: {p.register}, folderWorkload: {p.follow},
	} {
		for _, part := range all {
			if w.runs(workload) {
				parts.Go(func() { cancel(part(ctx)) })
			}
		}
	}
	parts.Go(func() { p.meetFaults(ctx) })
	parts.Wait()
	cancel(nil)
	return context.Cause(ctx)
}

// keys sends generated requests. With them goes a plain read or write, which shows that the program makes progress.
func (p *program) keys(ctx context.Context) error {
	via, turn := newClientProtocol(p.client), 0
	s := p.newSession(shopUser, via)
	p.w.load(ctx, 250*time.Millisecond, func(random *rand.Rand) {
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() { s.send(ctx, 3, 1) })
		turn++
		activity := []string{"read", "write"}[turn%2]
		if s.sendOne(ctx, random, func(g *model.Generator) call {
			key, _ := g.Key()
			for !bytes.HasPrefix(key, []byte(keysPrefix)) {
				key, _ = g.Key()
			}
			if activity == "read" {
				return via.call(&pb.RangeRequest{Key: key}, false)
			}
			return via.call(&pb.PutRequest{Key: key, Value: g.Value()}, false)
		}) {
			p.succeed(activity)
		}
	})
	return nil
}

// watch watches the shop's keys, and begins again after an error.
func (p *program) watch(ctx context.Context) error {
	via := newClientProtocol(p.client)
	s := p.newSession(shopUser, via)
	for pause.For(ctx, time.Second) {
		reading, cancel := context.WithTimeout(ctx, requestTimeout)
		now, err := p.client.Get(reading, keysPrefix)
		cancel()
		if err != nil {
			continue
		}
		q := &pb.WatchCreateRequest{
			Key: []byte(keysPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(keysPrefix)), StartRevision: now.Header.Revision + 1,
			PrevKv: now.Header.Revision%2 == 0,
		}
		check := p.w.watchGenerations(s.client, q)
		s.endWatch(ctx, via.watch(ctx, q, func(r *pb.WatchResponse) {
			check(r)
			if len(r.Events) > 0 {
				p.succeed("watch")
			}
		}), check)
	}
	return nil
}

// watchAtRandom runs one generated watcher at a time, which shares the stream of the client's other watchers.
func (p *program) watchAtRandom(ctx context.Context) error {
	s := p.newSession(shopUser, newClientProtocol(p.client))
	p.w.load(ctx, 250*time.Millisecond, func(random *rand.Rand) {
		s.visit(ctx, 1, func() { pause.For(ctx, between(random, 0, 8*time.Second)) })
	})
	return nil
}

func (p *program) enqueue(ctx context.Context) error {
	p.w.load(ctx, time.Second, func(*rand.Rand) { p.enqueueOne(ctx) })
	return nil
}

func (p *program) enqueueOne(ctx context.Context) {
	w := p.w
	body, era := w.newJob(), w.era.Load()
	o := &client.EnqueueOptions{Attempts: 1000}
	switch random := w.newRandom(); random.IntN(8) {
	case 0:
		o.Delay = between(random, time.Second, 3*time.Second)
	case 1:
		o.IdempotencyKey = body
		w.jobs.withOwnKey.Add(1)
		if _, err := p.client.Enqueue(ctx, queueName, []byte(body), o); err == nil { // the second call must add nothing
			p.succeed("enqueue")
		}
	case 2:
		p.enqueueBatch(ctx, body, w.newJob(), w.newJob())
		return
	}
	id, err := p.client.Enqueue(ctx, queueName, []byte(body), o)
	w.jobs.enqueued(body, id, err == nil, w.outlasts(era))
	if err == nil {
		p.succeed("enqueue")
	}
}

// enqueueBatch adds jobs in one call, which must keep their order.
func (p *program) enqueueBatch(ctx context.Context, bodies ...string) {
	era, jobs := p.w.era.Load(), make([]client.NewJob, len(bodies))
	for i, body := range bodies {
		jobs[i].Body, jobs[i].Attempts = []byte(body), 1000
	}
	results, err := p.client.EnqueueAll(ctx, queueName, jobs)
	for i, r := range results {
		p.w.jobs.enqueued(bodies[i], r.ID, r.Err == nil, p.w.outlasts(era))
	}
	if err != nil {
		return
	}
	p.succeed("enqueue")
	if p.w.era.Load() == era && p.w.outlasts(era) && !slices.IsSortedFunc(results, func(a, b client.Enqueued) int { return cmp.Compare(a.ID, b.ID) }) {
		p.w.broken(noLostJob, fmt.Errorf("the jobs %q have changed their order: %v", bodies, results))
	}
}

// work handles jobs. The first attempt at every tenth job fails.
func (p *program) work(ctx context.Context) error {
	context.AfterFunc(ctx, func() {
		if p.faults.Load() == 0 { // otherwise the fault accounts for it
			p.w.jobs.hazards.abandonClaim()
		}
	})
	err := p.client.Work(ctx, queueName, func(ctx context.Context, j client.Job) error {
		fails := j.Attempt == 1 && j.ID%10 == 0
		p.w.jobs.delivered(string(j.Body), j.ID, false)
		p.w.broken(noLostJob, p.w.jobs.attempted(string(j.Body), j.Attempt, fails))
		defer p.checkLoss(ctx, noLostJob)
		if !p.act(ctx, workerRole, 200*time.Millisecond) || fails {
			return errors.New("the job has failed")
		}
		p.w.jobs.delivered(string(j.Body), j.ID, true)
		return nil
	}, &client.WorkOptions{TTL: ttl, Concurrency: p.concurrency()})
	isLockedOut := kvstore.NeedsLogin(err) && p.w.excuses("a worker with an outdated password", p.mayHaveWrongPassword())
	if ctx.Err() == nil && !isLockedOut { // the supervisor would hide this
		p.w.broken(progress, fmt.Errorf("the worker of %s has stopped: %w", p.name, err))
	}
	return err
}

// mayHaveWrongPassword reports whether the password with which the process has started is being replaced, or is not set yet.
func (p *program) mayHaveWrongPassword() bool {
	return p.w.newPassword.Load() > 0 || p.password != p.w.passwordOf(shopUser)
}

// concurrency returns the number of jobs that the machine's program handles at a time.
func (m *machine) concurrency() int {
	return 1 + (int(m.w.Seed%2)+slices.Index(programNames, m.name))%2
}

// checkLoss checks the context of a lock or a job. Only a restore deletes either, so the holder must stop by its own clock
// before the cluster can tell it that its lease has ended.
func (p *process) checkLoss(holding context.Context, g guarantee) {
	if cause := context.Cause(holding); errors.Is(cause, tenure.ErrGone) && !p.w.exempts("a lease that ends early after a restore", p.w.era.Load() != 0) {
		p.w.broken(g, fmt.Errorf("%s has worked beyond its lease: %w", p.name, cause))
	} else if errors.Is(cause, client.ErrLost) {
		p.w.unnoticed(fmt.Errorf("%s: %w", p.name, cause))
	}
}

// acquire waits for the lock. During a burst, some calls give up early, and must leave no entry behind.
func (p *program) acquire(ctx context.Context, random *rand.Rand) (*client.Lock, error) {
	if p.w.striking.Load() && random.IntN(3) == 0 {
		brief, cancel := context.WithTimeout(ctx, between(random, 0, pick(random, []time.Duration{40 * p.w.latency(), 2 * time.Second})))
		defer cancel()
		if l, err := p.client.Lock(brief, lockName, &client.LockOptions{TTL: ttl, NoWait: random.IntN(2) == 0}); err == nil {
			return l, nil
		}
	}
	return p.client.Campaign(ctx, lockName, p.name, &client.LockOptions{TTL: ttl})
}

func (p *program) lock(ctx context.Context) error {
	w := p.w
	w.repeat(ctx, time.Second, func(random *rand.Rand) {
		era := w.era.Load()
		l, err := p.acquire(ctx, random)
		if err != nil {
			return
		}
		defer l.Unlock() // after an error, the lock expires
		defer p.checkLoss(l.Context(), oneLockHolder)
		p.succeed("lock")
		if !w.exempts("a lock that was acquired during a restore", w.era.Load() != era) {
			w.broken(oneLockHolder, w.lock.acquired(holder{p.process, l.Context(), l.Token(), era}))
		}
		holding, cancel := context.WithCancel(l.Context())
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		p.act(holding, holderRole, between(random, 0, 2*time.Second))
	})
	return nil
}

// register registers the program. The first one keeps leaving and rejoining the traffic, so that a stale list differs.
func (p *program) register(ctx context.Context) error {
	r, err := p.client.Register(ctx, serviceName, client.Instance{ID: p.name, Addr: p.address(80)}, nil)
	if err != nil {
		return err
	}
	for told := true; pause.For(ctx, 500*time.Millisecond); {
		if healthy := p.isHealthy(); healthy != told {
			told = healthy
			r.SetHealth(map[bool]error{false: errors.New("it is overloaded")}[healthy])
		}
	}
	return nil
}

func (p *program) follow(ctx context.Context) error { return p.followWith(ctx, p.client, p.name) }

// runFollower runs a program that only follows the folder, and reports under a name.
func (p *process) runFollower(ctx context.Context, name string) error {
	c := p.connect(shopUser)
	defer c.Close()
	defer p.panicIfDue()
	return p.followWith(ctx, c, name)
}

func (p *process) followWith(ctx context.Context, c *client.Client, name string) error {
	_, err := client.Follow(ctx, c, folderPrefix, &client.FollowOptions[settings]{
		Machine: name, CacheFile: filepath.Join(p.dir, "cache"), Apply: p.service.load, Health: p.service.check,
		HealthTimeout: healthTimeout,
	})
	if err == nil {
		<-ctx.Done()
	}
	return err
}

// runAgent runs sync for a service that reads files.
func (w *world) runAgent(p *process) error {
	dir := p.syncDir()
	reload := func() error { return p.service.load(readSettings(dir)) }
	if _, err := os.Stat(filepath.Join(dir, "version")); err == nil {
		_ = reload() // the service starts with the files that it finds
	}
	ctx := shell.WithRunner(p.ctx, func(ctx context.Context, command string) error {
		if command == "reload" {
			return reload()
		}
		return p.service.check(ctx)
	})
	_, err := p.command(ctx, shopUser, "", "sync", folderPrefix, dir, "--report", "--machine="+w.reportName(p.name), "--exec=reload", "--health=check",
		fmt.Sprint("--health-wait=", slowStart+time.Second/2))
	return err
}

func (m *machine) syncDir() string { return filepath.Join(m.dir, "etc") }

// followAs follows the folder, and reports under the name and target of another machine. The clone of an agent cannot run sync
// for that, because all machines share one file system.
func (p *process) followAs(ctx context.Context, machine, target string) error {
	c := p.connect(shopUser)
	defer c.Close()
	apply := func(_ context.Context, content recipe.Content) error {
		next := settings{}
		for name, value := range content.Keys {
			next[name] = string(value)
		}
		return p.service.load(next)
	}
	folder := recipe.Folder{Store: cluster.Of(c.Etcd()).Store, Prefix: folderPrefix, Timeout: cluster.DefaultTimeout}
	return subscriber.Follow(ctx, folder, recipe.Machine{Name: p.w.reportName(machine), Target: target},
		subscriber.Handler{Apply: apply, Health: p.service.check, HealthTimeout: healthTimeout})
}

// awaitStall blocks a callback while its machine is stalled. It returns false if ctx ends.
func (m *machine) awaitStall(ctx context.Context) bool {
	for m.stalls.Load() > 0 && pause.For(ctx, time.Second) {
	}
	return ctx.Err() == nil
}
