package world

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/shell"
	"github.com/kvorum/kvorum/test/linear"
)

const (
	requestTimeout = 10 * time.Second
	ttl            = 10 * time.Second // of locks and jobs
)

// A program uses every part of package client, and records what it sees.
type program struct {
	*process
	client *client.Client

	succeeded sync.Map // the time.Time of the last success, by activity
}

// activities are what each program must keep succeeding at.
var activities = []string{"read", "write", "watch", "enqueue", "lock"}

func (p *program) succeed(activity string) { p.succeeded.Store(activity, time.Now()) }

// runProgram runs a program until a part of it fails.
func (w *world) runProgram(process *process) error {
	p := &program{process: process, client: process.connect(shopUser)}
	defer p.client.Close()
	process.program.Store(p)

	var parts sync.WaitGroup
	ctx, cancel := context.WithCancelCause(p.ctx)
	for workload, all := range map[string][]func(context.Context) error{
		keysWorkload: {p.keys, p.watch}, jobsWorkload: {p.enqueue, p.work}, lockWorkload: {p.lock},
		registryWorkload: {p.register}, folderWorkload: {p.follow},
	} {
		for _, part := range all {
			if w.runs(workload) {
				parts.Go(func() { cancel(part(ctx)) })
			}
		}
	}
	parts.Wait()
	cancel(nil)
	return context.Cause(ctx)
}

func (p *program) keys(ctx context.Context) error {
	p.useKeys(ctx, p.send, p.succeed)
	return nil
}

// useKeys reads, writes and swaps a few keys that all programs and scripts share. send executes an operation, and fills
// in its result. A swap that fails reads the key.
func (p *process) useKeys(ctx context.Context, send func(context.Context, *linear.Operation) error, succeed func(activity string)) {
	w, seen, count := p.w, map[string]string{}, 0
	w.load(ctx, 250*time.Millisecond, func(random *rand.Rand) {
		era := w.era.Load()
		count++
		o := linear.Operation{
			Kind: []linear.Kind{linear.Get, linear.Put, linear.Swap}[count%3],
			Key:  fmt.Sprintf("%s%d/%d", keysPrefix, era, random.IntN(3)), Call: w.now(),
		}
		if o.Kind != linear.Get {
			o.Value, o.Old = w.newName("v"), seen[o.Key]
		}
		sending, cancel := context.WithTimeout(ctx, requestTimeout)
		err := send(sending, &o)
		cancel()
		o.Return, o.Unknown = w.now(), err != nil || w.era.Load() != era
		w.history.add(o)
		switch {
		case err != nil:
			p.logf("%v: %v", o, err)
		case o.Kind == linear.Put || o.Done:
			seen[o.Key] = o.Value
			succeed("write")
		default:
			seen[o.Key] = o.Seen
			succeed("read")
		}
	})
}

func (p *program) send(ctx context.Context, o *linear.Operation) error {
	op, get := clientv3.OpPut(o.Key, o.Value), clientv3.OpGet(o.Key)
	switch {
	case o.Kind == linear.Get:
		op = get
	case o.Kind == linear.Swap && o.Old == "":
		op = clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version(o.Key), "=", 0)}, []clientv3.Op{op}, []clientv3.Op{get})
	case o.Kind == linear.Swap:
		op = clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Value(o.Key), "=", o.Old)}, []clientv3.Op{op}, []clientv3.Op{get})
	}
	response, err := p.client.Do(ctx, op)
	if err != nil {
		return err
	}
	read := response.Get()
	switch o.Kind {
	case linear.Get:
		o.Revision = read.Header.Revision
	case linear.Put:
		o.Revision = response.Put().Header.Revision
	default:
		txn := response.Txn()
		o.Revision, o.Done, read = txn.Header.Revision, txn.Succeeded, (*clientv3.GetResponse)(txn.Responses[0].GetResponseRange())
	}
	if read != nil && len(read.Kvs) > 0 {
		o.Seen, o.SeenAt = string(read.Kvs[0].Value), read.Kvs[0].ModRevision
	}
	return nil
}

// watch watches the shared keys, and begins again after an error.
func (p *program) watch(ctx context.Context) error {
	for pause.For(ctx, time.Second) {
		reading, cancel := context.WithTimeout(ctx, requestTimeout)
		list, err := p.client.Get(reading, keysPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		cancel()
		if err != nil {
			continue
		}
		record := p.w.history.newWatch(p.name, list.Header.Revision+1)
		for response := range p.client.Watch(ctx, keysPrefix, clientv3.WithPrefix(), clientv3.WithRev(record.from)) {
			err = response.Err()
			for _, e := range response.Events {
				p.w.history.addEvent(record, event{e.Kv.ModRevision, string(e.Kv.Value)})
				p.succeed("watch")
			}
		}
		if err == nil && ctx.Err() == nil {
			p.w.broken(completeWatches, fmt.Errorf("the watch of %s has ended without an error", p.name))
		}
		p.logf("the watch has ended: %v", err)
	}
	return nil
}

func (p *program) enqueue(ctx context.Context) error {
	w := p.w
	w.load(ctx, time.Second, func(*rand.Rand) {
		body, era := w.newName("job"), w.era.Load()
		id, err := p.client.Enqueue(ctx, queueName, []byte(body), &client.EnqueueOptions{Attempts: 1000})
		w.jobs.enqueued(body, id, err == nil, w.outlasts(era))
		if err == nil {
			p.succeed("enqueue")
		}
	})
	return nil
}

// work handles jobs. The first attempt at every tenth job fails.
func (p *program) work(ctx context.Context) error {
	return p.client.Work(ctx, queueName, func(ctx context.Context, j client.Job) error {
		p.w.jobs.delivered(string(j.Body), j.ID, false)
		if !p.act(ctx, workerRole, 200*time.Millisecond) || j.Attempt == 1 && j.ID%10 == 0 {
			return errors.New("the job has failed")
		}
		p.w.jobs.delivered(string(j.Body), j.ID, true)
		return nil
	}, &client.WorkOptions{TTL: ttl})
}

func (p *program) lock(ctx context.Context) error {
	w := p.w
	w.repeat(ctx, time.Second, func(random *rand.Rand) {
		era := w.era.Load()
		l, err := p.client.Lock(ctx, lockName, &client.LockOptions{TTL: ttl})
		if err != nil {
			return
		}
		defer l.Unlock() // after an error, the lock expires
		p.succeed("lock")
		if w.era.Load() == era {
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
	return p.followWith(ctx, c, name)
}

func (p *process) followWith(ctx context.Context, c *client.Client, name string) error {
	_, err := client.Follow(ctx, c, folderPrefix, &client.FollowOptions[settings]{
		Machine: name, CacheFile: filepath.Join(p.dir, "cache"), Apply: p.service.load, Health: p.service.check,
		HealthTimeout: 10 * time.Second,
	})
	if err == nil {
		<-ctx.Done()
	}
	return err
}

// runAgent runs sync for a service that reads files.
func (w *world) runAgent(p *process) error {
	dir := filepath.Join(p.dir, "etc")
	reload := func() error {
		version, _ := os.ReadFile(filepath.Join(dir, "version")) // a missing file is an empty setting
		edit, _ := os.ReadFile(filepath.Join(dir, "edit"))
		return p.service.load(settings{Version: string(version), Edit: string(edit)})
	}
	if _, err := os.Stat(filepath.Join(dir, "version")); err == nil {
		_ = reload() // the service starts with the files that it finds
	}
	ctx := shell.WithRunner(p.ctx, func(ctx context.Context, command string) error {
		if command == "reload" {
			return reload()
		}
		return p.service.check(ctx)
	})
	_, err := p.command(ctx, shopUser, "", "sync", folderPrefix, dir, "--report", "--machine="+w.reportName(p.name), "--exec=reload", "--health=check")
	return err
}

// awaitStall blocks a callback while its machine is stalled. It returns false if ctx ends.
func (m *machine) awaitStall(ctx context.Context) bool {
	for m.stalls.Load() > 0 && pause.For(ctx, time.Second) {
	}
	return ctx.Err() == nil
}
