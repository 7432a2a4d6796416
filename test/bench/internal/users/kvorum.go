package main

import (
	"context"
	"log"
	"reflect"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

type kvorumClient struct {
	conn    *client.Client
	handled chan struct{} // shared by all clients, since any worker may get a user's job
}

func (c kvorumClient) Close() { c.conn.Close() }

func (c kvorumClient) Prepare(u driver.User) (func() error, error) {
	ctx := context.Background()
	enqueue := func() error {
		_, err := c.conn.Enqueue(ctx, u.Name, u.Value, nil)
		return err
	}
	switch u.Operation {
	case driver.Lock, driver.Contend:
		return func() error {
			held, err := c.conn.Lock(ctx, "/"+u.Name, nil)
			if err != nil {
				return err
			}
			return held.Unlock()
		}, nil
	case driver.Enqueue:
		return enqueue, nil
	case driver.Batch:
		return c.batch(ctx, u, enqueue), nil
	case driver.Job:
		go c.work(ctx, u.Name)
		return func() error {
			err := enqueue()
			if err == nil {
				<-c.handled
			}
			return err
		}, nil
	}
	return prepareKey(ctx, u, c.conn)
}

// work handles one job at a time until the client is closed, so it acknowledges each before it takes the next.
func (c kvorumClient) work(ctx context.Context, queue string) {
	err := c.conn.Work(ctx, queue, func(ctx context.Context, _ client.Job) error {
		select {
		case c.handled <- struct{}{}:
		case <-ctx.Done():
		}
		return nil
	}, nil)
	if err != nil {
		log.Fatal(err)
	}
}

// batch returns a call of EnqueueAll. It uses reflection, because the client of release 0.10.0 lacks that method. With that client,
// the call enqueues its jobs concurrently.
func (c kvorumClient) batch(ctx context.Context, u driver.User, enqueue func() error) func() error {
	enqueueAll := reflect.ValueOf(c.conn).MethodByName("EnqueueAll")
	if !enqueueAll.IsValid() {
		return func() error {
			var calls errgroup.Group
			for range driver.BatchJobs {
				calls.Go(enqueue)
			}
			return calls.Wait()
		}
	}
	jobs := reflect.MakeSlice(enqueueAll.Type().In(2), driver.BatchJobs, driver.BatchJobs)
	for i := range jobs.Len() {
		jobs.Index(i).FieldByName("Body").SetBytes(u.Value)
	}
	return func() error {
		results := enqueueAll.Call([]reflect.Value{reflect.ValueOf(ctx), reflect.ValueOf(u.Name), jobs})
		err, _ := results[1].Interface().(error)
		return err
	}
}
