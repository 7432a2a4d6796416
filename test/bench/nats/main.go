// Command nats plays the users of a work queue in NATS JetStream; see package driver. Its module also pins the server's version.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

const (
	consumerName = "workers"
	callTimeout  = 30 * time.Second
)

func main() {
	q := &queue{handled: make(chan struct{})}
	driver.Main(func(_ string, endpoints []string) (driver.Client, error) {
		conn, err := nats.Connect(strings.TrimPrefix(endpoints[0], "http://"))
		if err != nil {
			return nil, err
		}
		js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(callTimeout), jetstream.WithPublishAsyncTimeout(callTimeout),
			jetstream.WithPublishAsyncMaxPending(1<<20))
		return &client{js: js, queue: q}, err
	})
}

// queue is what all users share.
type queue struct {
	name    string
	creator *client
	handled chan struct{} // any worker may get a user's job
}

type client struct {
	js    jetstream.JetStream
	queue *queue
}

// Close deletes the stream with the first client, which is closed last. Idle streams would cost the servers heartbeats.
func (c *client) Close() {
	if c.queue.creator == c {
		_ = c.js.DeleteStream(context.Background(), c.queue.name) // the measurement has ended
	}
	c.js.Conn().Close()
}

// create creates a stream that keeps a message until it is acknowledged. As in kvorum, a deduplication ID lasts a minute.
func (c *client) create(ctx context.Context, u driver.User) error {
	c.queue.name, c.queue.creator = u.Name, c
	stream, err := c.js.CreateStream(ctx, jetstream.StreamConfig{
		Name: u.Name, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Replicas: 3, Duplicates: time.Minute,
	})
	if err == nil && u.Operation == driver.Job {
		_, err = stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: consumerName, AckPolicy: jetstream.AckExplicitPolicy})
	}
	return err
}

func (c *client) Prepare(u driver.User) (func() error, error) {
	ctx := context.Background()
	if c.queue.creator == nil {
		if err := c.create(ctx, u); err != nil {
			return nil, err
		}
	}
	prefix, sent := rand.Text(), 0
	newID := func() jetstream.PublishOpt {
		sent++
		return jetstream.WithMsgID(prefix + strconv.Itoa(sent))
	}
	enqueue := func() error {
		_, err := c.js.Publish(ctx, u.Name, u.Value, newID())
		return err
	}
	switch u.Operation {
	case driver.Enqueue:
		return enqueue, nil
	case driver.Batch:
		return func() error { return c.publishBatch(u, newID) }, nil
	case driver.Job:
		return func() error {
			err := enqueue()
			if err == nil {
				<-c.queue.handled
			}
			return err
		}, c.startWorker(ctx)
	}
	return nil, fmt.Errorf("unknown operation %q", u.Operation)
}

// publishBatch sends all jobs of a batch, and then waits for their acknowledgments.
func (c *client) publishBatch(u driver.User, newID func() jetstream.PublishOpt) (err error) {
	var pending [driver.BatchJobs]jetstream.PubAckFuture
	for i := range pending {
		if pending[i], err = c.js.PublishAsync(u.Name, u.Value, newID()); err != nil {
			return err
		}
	}
	for _, p := range pending {
		select {
		case <-p.Ok():
		case err := <-p.Err():
			return err
		}
	}
	return nil
}

// startWorker handles one job at a time until the client is closed. Like kvorum's worker, it waits until the server has confirmed
// each acknowledgment.
func (c *client) startWorker(ctx context.Context) error {
	consumer, err := c.js.Consumer(ctx, c.queue.name, consumerName)
	if err != nil {
		return err
	}
	jobs, err := consumer.Messages(jetstream.PullMaxMessages(1))
	if err != nil {
		return err
	}
	go func() {
		for {
			job, err := jobs.Next()
			if err == nil {
				c.queue.handled <- struct{}{}
				err = job.DoubleAck(ctx)
			}
			switch {
			case err == nil:
			case c.js.Conn().IsClosed(), errors.Is(err, jetstream.ErrConsumerDeleted):
				return
			default:
				log.Fatal(err)
			}
		}
	}()
	return nil
}
