package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

type etcdClient struct {
	conn     *clientv3.Client
	sessions []*concurrency.Session // one for each user of a lock
}

func (c *etcdClient) Close() {
	for _, s := range c.sessions {
		s.Close()
	}
	c.conn.Close()
}

func (c *etcdClient) Prepare(u driver.User) (func() error, error) {
	ctx := context.Background()
	switch u.Operation {
	case driver.Lock, driver.Contend:
		session, err := concurrency.NewSession(c.conn)
		if err != nil {
			return nil, err
		}
		c.sessions = append(c.sessions, session)
		mutex := concurrency.NewMutex(session, "/"+u.Name)
		return func() error {
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			return mutex.Unlock(ctx)
		}, nil
	case driver.Enqueue, driver.Job:
		queue := recipe.NewQueue(c.conn, "/"+u.Name)
		return func() error {
			err := queue.Enqueue(string(u.Value))
			if err == nil && u.Operation == driver.Job {
				_, err = queue.Dequeue()
			}
			return err
		}, nil
	}
	return prepareKey(ctx, u, c.conn)
}
