// Command queue is a queue with any number of producers and consumers that loses no item when a consumer dies.
//
// A consumer claims an item with a second key on its lease, works, and only then deletes both. If it dies, the
// claim expires and another consumer takes the item. So an item is processed at least once.
//
//	queue one two three    # put items
//	queue                  # take items, and wait for more
//
// All consumers compete for the oldest item, which is wasteful beyond a few of them. The queues of kvorum's
// HTTP API need two requests for each job with any number of workers: see docs/guides/queues.md.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/examples/internal/held"
)

const (
	items  = "queue/"
	claims = "queue-claims/" // followed by the key of the item
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "servers, separated by commas")
	ttl := flag.Int("ttl", 10, "seconds after which the item of a failed consumer is delivered again")
	pace := flag.Duration("pace", 0, "time that the work on an item takes")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	c, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(*endpoints, ",")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for _, item := range flag.Args() {
		// The key must only be unique: the order is that of the revisions.
		if _, err := c.Put(ctx, items+rand.Text(), item); err != nil {
			log.Fatal(err)
		}
	}
	if flag.NArg() > 0 {
		return
	}
	s, err := concurrency.NewSession(c, concurrency.WithTTL(*ttl))
	if err != nil {
		log.Fatal(err)
	}
	for err == nil {
		err = consume(ctx, s, *pace)
	}
	s.Close() // gives an unfinished item back at once
	if ctx.Err() == nil {
		log.Fatal(err)
	}
}

// consume processes one item.
func consume(ctx context.Context, s *concurrency.Session, pace time.Duration) error {
	item, claimed, err := take(ctx, s)
	if err != nil {
		return err
	}
	c, claim := s.Client(), claims+string(item.Key)
	working, stop, err := held.While(ctx, c, claim, claimed, s.Lease())
	if err != nil {
		return err
	}
	defer stop()

	fmt.Println(string(item.Value)) // the actual work
	select {
	case <-time.After(pace):
	case <-working.Done():
		return context.Cause(working)
	}

	// Acknowledge the item, unless it is another consumer's by now. An interrupt must not cancel that.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	done, err := c.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(claim), "=", claimed)).
		Then(clientv3.OpDelete(string(item.Key)), clientv3.OpDelete(claim)).
		Commit()
	if err == nil && !done.Succeeded {
		return fmt.Errorf("the claim of %q has expired", item.Value)
	}
	return err
}

// take claims the oldest item that has no claim, and waits if there is none. It also returns the create
// revision of the claim.
func take(ctx context.Context, s *concurrency.Session) (*mvccpb.KeyValue, int64, error) {
	c := s.Client()
	for {
		taken, err := c.Get(ctx, claims, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return nil, 0, err
		}
		oldest, err := c.Get(ctx, items, clientv3.WithPrefix(), clientv3.WithLimit(taken.Count+1),
			clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
		if err != nil {
			return nil, 0, err
		}
		for _, item := range oldest.Kvs {
			claim := claims + string(item.Key)
			r, err := c.Txn(ctx).
				If(clientv3.Compare(clientv3.CreateRevision(string(item.Key)), "=", item.CreateRevision),
					clientv3.Compare(clientv3.CreateRevision(claim), "=", 0)).
				Then(clientv3.OpPut(claim, "", clientv3.WithLease(s.Lease()))).
				Commit()
			if err != nil {
				return nil, 0, err
			}
			if r.Succeeded {
				return item, r.Header.Revision, nil
			}
		}
		await(ctx, c, taken.Header.Revision+1)
	}
}

// await waits for a change of items or claims at the given revision or later. It also returns if the watch
// fails, such as after a compaction: reading again is always right.
func await(ctx context.Context, c *clientv3.Client, from int64) {
	ctx, cancel := context.WithCancel(ctx) // also ends the watches
	defer cancel()
	select {
	case <-c.Watch(ctx, items, clientv3.WithPrefix(), clientv3.WithRev(from)):
	case <-c.Watch(ctx, claims, clientv3.WithPrefix(), clientv3.WithRev(from)):
	}
}
