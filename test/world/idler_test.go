//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

// idlerName also names the idler's key, service and queue.
const (
	idlerName   = "idler"
	idlerFolder = "/idler/"
)

// An idler is a program whose key, folder, service and queue do not change until the last burst is over. The other programs
// are never idle for long, and each change repairs what they have missed of the previous one.
//
// Each of its parts starts to wait, and returns a function that makes changes and checks that they arrive.
type idler struct {
	*process
	client *client.Client
}

// startIdler starts the idler. wake checks it, and stops it.
func (w *world) startIdler() (wake func()) {
	if w.has(withFleet) {
		return func() {}
	}
	p := w.machines[idlerName].start()
	i := idler{p, p.connect(rootUser)}
	checks := []func(){i.watch(), i.follow(), i.resolve(), i.work()}
	return func() {
		defer i.client.Close()
		defer p.kill()
		if !p.isExcused() {
			together(checks...)
			w.tally.add(checked+"idle clients", 1)
		}
	}
}

// write repeats an operation until it has succeeded.
func (i idler) write(op clientv3.Op) {
	i.w.eventually(progress, func(ctx context.Context) error {
		_, err := i.client.Do(ctx, op)
		return err
	})
}

func (i idler) watch() (check func()) {
	changes := i.client.Watch(i.ctx, idlerName)
	return func() {
		i.write(clientv3.OpPut(idlerName, ""))
		i.w.eventually(completeWatches, func(ctx context.Context) error {
			select {
			case r := <-changes:
				if r.Err() != nil || len(r.Events) > 0 && r.Events[0].IsCreate() {
					return nil
				}
			case <-ctx.Done():
			}
			return errors.New("an idle watch has neither delivered its event nor failed")
		})
	}
}

func (i idler) follow() (check func()) {
	i.write(clientv3.OpPut(idlerFolder+"a", "1"))
	folder, err := client.Follow[settings](i.ctx, i.client, idlerFolder, nil)
	i.w.broken(freshConfiguration, err)
	change := func(op clientv3.Op, want settings) {
		i.write(op)
		i.w.eventually(freshConfiguration, func(context.Context) error {
			if got := folder.Get(); !maps.Equal(got, want) {
				return fmt.Errorf("an idle follower has %v instead of %v", got, want)
			}
			return nil
		})
	}
	return func() {
		change(clientv3.OpPut(idlerFolder+"b", ""), settings{"a": "1", "b": ""})
		change(clientv3.OpDelete(idlerFolder+"a"), settings{"b": ""})
		change(clientv3.OpDelete(idlerFolder+"b"), nil)
	}
}

func (i idler) resolve() (check func()) {
	expect := func(want ...client.Instance) {
		i.w.eventually(freshDiscovery, func(ctx context.Context) error {
			if got, err := i.client.Resolve(ctx, idlerName); err != nil || !reflect.DeepEqual(got, want) {
				return fmt.Errorf("an idle client resolves %v instead of %v (error: %v)", got, want, err)
			}
			return nil
		})
	}
	expect()
	return func() {
		for n := 1; n <= 2; n++ {
			in := client.Instance{ID: idlerName, Addr: i.address(n), Weight: n, Tags: []string{i.w.newName("t")}, Meta: settings{"n": fmt.Sprint(n)}}
			r, err := i.client.Register(i.ctx, idlerName, in, nil)
			i.w.broken(freshDiscovery, err)
			expect(in)
			if i.w.exempts("an idle list after a failed deregistration", r.Close() != nil) {
				return // a silent instance gets the traffic while there is no other
			}
		}
		expect()
	}
}

func (i idler) work() (check func()) {
	const attempts = 3 // only the last one succeeds
	var done atomic.Bool
	handle := func(_ context.Context, j client.Job) error {
		if j.Attempt < attempts {
			return errors.New("the job has failed")
		}
		done.Store(true)
		return nil
	}
	i.w.running.Go(func() {
		err := i.client.Work(i.ctx, idlerName, handle, &client.WorkOptions{TTL: ttl})
		if i.ctx.Err() == nil {
			i.w.broken(progress, fmt.Errorf("an idle worker has stopped: %w", err))
		}
	})
	return func() {
		_, err := i.client.Enqueue(i.ctx, idlerName, nil, &client.EnqueueOptions{Attempts: attempts})
		i.w.broken(progress, err)
		i.w.eventually(noLostJob, func(context.Context) error {
			if !done.Load() {
				return errors.New("an idle worker has not done its job")
			}
			return nil
		})
	}
}
