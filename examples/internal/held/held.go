// Package held tells the holder of a key on a lease when it must stop. The examples of locks, leaders and queues
// use it.
//
// concurrency.Session is not enough for that: its channel Done closes after the lease has expired, when another
// client may already have taken over, and it stays open if the key is deleted.
package held

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// While returns a context that ends when the key with a create revision is gone, and before its lease can expire.
// The holder then has a quarter of the TTL to stop. It must not begin unless the error is nil.
func While(
	ctx context.Context, c *clientv3.Client, key string, created int64, lease clientv3.LeaseID,
) (context.Context, context.CancelFunc, error) {
	ctx, lose := context.WithCancelCause(ctx)
	ttl, until, err := renew(ctx, c, key, created, lease)
	if err != nil {
		lose(err)
		return nil, nil, err
	}
	expiry := time.AfterFunc(time.Until(until), func() { lose(errors.New("the lease could not be renewed in time")) })
	go func() {
		defer expiry.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(min(ttl/10, time.Second)):
			}
			attempt, cancel := context.WithTimeout(ctx, ttl/3)
			_, until, err := renew(attempt, c, key, created, lease)
			cancel()
			if err == errGone {
				lose(err)
			} else if err == nil {
				expiry.Reset(time.Until(until))
			}
		}
	}()
	return ctx, func() { lose(nil) }, nil
}

var errGone = errors.New("the key was deleted, or its lease has expired")

// renew returns the TTL, and the time until which the holder may work.
func renew(
	ctx context.Context, c *clientv3.Client, key string, created int64, lease clientv3.LeaseID,
) (ttl time.Duration, until time.Time, err error) {
	sent := time.Now() // the server begins to count later, however slow the network is
	got, err := c.Get(ctx, key)
	if err != nil {
		return 0, until, err
	}
	if len(got.Kvs) == 0 || got.Kvs[0].CreateRevision != created {
		return 0, until, errGone
	}
	renewed, err := c.KeepAliveOnce(ctx, lease)
	if err != nil {
		return 0, until, err
	}
	ttl = time.Duration(renewed.TTL) * time.Second
	return ttl, sent.Add(ttl * 3 / 4), nil
}
