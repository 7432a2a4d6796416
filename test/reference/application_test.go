//go:build process

package reference

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// application uses etcd's Go client as a program written for etcd does: it keeps a lease alive, and watches a key.
type application struct {
	counter
	lease *concurrency.Session

	events clientv3.WatchChan
	next   int64    // the revision at which a new watch continues
	rounds []string // that the watch has delivered
}

func startApplication(c *client) feature {
	f := &application{}
	f.counter, f.next = newCounter(c, "counter")
	c.retry("grant a lease", func(ctx context.Context) error {
		granted, err := f.store.Grant(ctx, int64(c.team.timing.lease/time.Second))
		if err != nil {
			return err
		}
		f.lease, err = concurrency.NewSession(f.store, concurrency.WithLease(granted.ID))
		return err
	})
	c.retry("attach a key to the lease", func(ctx context.Context) error {
		_, err := f.store.Put(ctx, f.leasedKey(), "alive", clientv3.WithLease(f.lease.Lease()))
		return err
	})
	f.watch()
	return f
}

func (f *application) leasedKey() string { return f.team.prefix() + "alive" }

// watch requires a leader, because the watch would otherwise stay at a member that is cut off.
func (f *application) watch() {
	f.events = f.store.Watch(clientv3.WithRequireLeader(f.ctx), f.key, clientv3.WithRev(f.next))
}

// receive returns the rounds that the watch has delivered so far. If the watch has ended, it starts another one.
func (f *application) receive() []string {
	for {
		select {
		case response, open := <-f.events:
			if response.CompactRevision != 0 {
				f.t.Fatalf("the watch needs revision %d, but %d is compacted", f.next, response.CompactRevision)
			}
			if !open {
				f.watch()
				return f.rounds
			}
			for _, event := range response.Events {
				f.rounds = append(f.rounds, strings.TrimPrefix(string(event.Kv.Value), "round "))
				f.next = event.Kv.ModRevision + 1
			}
		default:
			return f.rounds
		}
	}
}

func (f *application) check(round int) {
	f.advance(round, f.receive)
	select {
	case <-f.lease.Done():
		f.t.Fatal("the client has given up its lease")
	default:
	}
	if f.get(f.store, f.leasedKey()).Count == 0 {
		f.t.Fatal("the lease has expired")
	}
	f.retry("be denied the keys of others", func(ctx context.Context) error {
		_, err := f.store.Get(ctx, "/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil {
			f.t.Fatal("the team may read all keys")
		}
		if errors.Is(err, rpctypes.ErrPermissionDenied) {
			return nil
		}
		return err
	})
}

func (f *application) finish() {}
