// Command users plays the users of kvorum or etcd, with the Go client of that store. Package driver describes its output.
//
// It imports nothing of kvorum but the package client, so that it can also be built with an earlier release.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

func main() {
	isEtcd := flag.Bool("etcd", false, "use etcd's client, recipes and JSON gateway")
	cert := flag.String("cert", "", "certificate of both the servers and the users")
	key := flag.String("key", "", "key of that certificate")
	ctx, handled := context.Background(), make(chan struct{})
	driver.Main(func(u driver.User) (func() error, func(), error) {
		cfg := client.Config{Endpoints: u.Endpoints, Logger: zap.NewNop()}
		if *cert != "" {
			pair, err := tls.LoadX509KeyPair(*cert, *key)
			if err != nil {
				return nil, nil, err
			}
			cfg.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
			cfg.TLS.RootCAs.AddCert(pair.Leaf)
		}
		switch {
		case u.Operation == driver.HTTPPut, u.Operation == driver.HTTPGet:
			return httpUser(u, cfg.TLS, *isEtcd)
		case *isEtcd:
			return etcdUser(ctx, u, cfg)
		}
		return kvorumUser(ctx, u, cfg, handled)
	})
}

// kvorumUser connects a user. The workers of all users send to handled, since any of them may get a user's job.
func kvorumUser(ctx context.Context, u driver.User, cfg client.Config, handled chan struct{}) (do func() error, _ func(), _ error) {
	c, err := client.New(cfg)
	if err != nil {
		return nil, nil, err
	}
	switch u.Operation {
	case driver.Lock, driver.Contend:
		do = func() error {
			held, err := c.Lock(ctx, "/"+u.Name, nil)
			if err != nil {
				return err
			}
			return held.Unlock()
		}
	case driver.Enqueue, driver.Job:
		if u.Operation == driver.Job {
			go work(ctx, c, u.Name, handled)
		}
		do = func() error {
			_, err := c.Enqueue(ctx, u.Name, u.Value, nil)
			if err == nil && u.Operation == driver.Job {
				<-handled
			}
			return err
		}
	default:
		do, err = keyOperation(ctx, u, c)
	}
	return do, func() { c.Close() }, err
}

// work handles one job at a time until the client is closed, so it acknowledges each before it takes the next.
func work(ctx context.Context, c *client.Client, queue string, handled chan<- struct{}) {
	err := c.Work(ctx, queue, func(ctx context.Context, _ client.Job) error {
		select {
		case handled <- struct{}{}:
		case <-ctx.Done():
		}
		return nil
	}, nil)
	if err != nil {
		log.Fatal(err)
	}
}

func etcdUser(ctx context.Context, u driver.User, cfg clientv3.Config) (do func() error, _ func(), _ error) {
	c, err := clientv3.New(cfg)
	if err != nil {
		return nil, nil, err
	}
	switch u.Operation {
	case driver.Lock, driver.Contend:
		session, err := concurrency.NewSession(c)
		if err != nil {
			return nil, nil, err
		}
		mutex := concurrency.NewMutex(session, "/"+u.Name)
		do = func() error {
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			return mutex.Unlock(ctx)
		}
		return do, func() { session.Close(); c.Close() }, nil
	case driver.Enqueue, driver.Job:
		queue := recipe.NewQueue(c, "/"+u.Name)
		do = func() error {
			err := queue.Enqueue(string(u.Value))
			if err == nil && u.Operation == driver.Job {
				_, err = queue.Dequeue()
			}
			return err
		}
	default:
		do, err = keyOperation(ctx, u, c)
	}
	return do, func() { c.Close() }, err
}

func keyOperation(ctx context.Context, u driver.User, kv clientv3.KV) (func() error, error) {
	key, value := "/"+u.Name, string(u.Value)
	put := func() error {
		_, err := kv.Put(ctx, key, value)
		return err
	}
	switch u.Operation {
	case driver.Put:
		return put, nil
	case driver.Get:
		return func() error {
			r, err := kv.Get(ctx, key)
			if err == nil && len(r.Kvs) == 0 {
				return fmt.Errorf("the key %s is missing", key)
			}
			return err
		}, put()
	}
	return nil, fmt.Errorf("unknown operation %q", u.Operation)
}
