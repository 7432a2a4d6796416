package main

import (
	"context"
	"log"
	"slices"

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
		jobs := slices.Repeat([]client.NewJob{{Body: u.Value}}, driver.BatchJobs)
		return func() error {
			_, err := c.conn.EnqueueAll(ctx, u.Name, jobs)
			return err
		}, nil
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
