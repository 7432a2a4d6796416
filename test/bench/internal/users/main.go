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

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

func main() {
	isEtcd := flag.Bool("etcd", false, "use etcd's client, recipes and JSON gateway")
	cert := flag.String("cert", "", "certificate of both the servers and the users")
	key := flag.String("key", "", "key of that certificate")
	handled := make(chan struct{})
	driver.Main(func(operation string, endpoints []string) (driver.Client, error) {
		cfg := client.Config{Endpoints: endpoints, Logger: zap.NewNop()}
		if *cert != "" {
			pair, err := tls.LoadX509KeyPair(*cert, *key)
			if err != nil {
				return nil, err
			}
			cfg.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
			cfg.TLS.RootCAs.AddCert(pair.Leaf)
		}
		switch {
		case operation == driver.HTTPPut, operation == driver.HTTPGet:
			return newHTTPClient(endpoints[0], cfg.TLS, *isEtcd), nil
		case *isEtcd:
			c, err := clientv3.New(cfg)
			return &etcdClient{conn: c}, err
		}
		c, err := client.New(cfg)
		return kvorumClient{c, handled}, err
	})
}

// prepareKey prepares the operations that are the same in both clients.
func prepareKey(ctx context.Context, u driver.User, kv clientv3.KV) (func() error, error) {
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
	case driver.Update:
		var revision int64
		return func() error {
			unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
			r, err := kv.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
			if err != nil {
				return err
			}
			if !r.Succeeded {
				return fmt.Errorf("the key %s has changed since revision %d", key, revision)
			}
			revision = r.Header.Revision
			return nil
		}, nil
	}
	return nil, fmt.Errorf("unknown operation %q", u.Operation)
}
