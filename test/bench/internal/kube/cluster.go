package kube

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

// Cluster is a simulated Kubernetes cluster. Call Resize before each Run.
type Cluster struct {
	// OnWrite, if set, receives the latency of each write of a Run, from several goroutines.
	OnWrite func(took time.Duration)

	model   Model
	addrs   [APIServers]string
	tls     *tls.Config
	clients []*clientv3.Client // of each API server, for all but the frequent requests

	nodes   int
	objects map[*resource][]object
}

// Connect returns a cluster without nodes that is stored in the members at addrs. trust is nil without TLS.
func Connect(addrs []string, trust *tls.Config, model Model) (*Cluster, error) {
	c := &Cluster{model: model, tls: trust, objects: map[*resource][]object{}}
	for i := range c.addrs {
		c.addrs[i] = addrs[i%len(addrs)]
		client, err := clientv3.New(clientv3.Config{Endpoints: c.addrs[i : i+1], TLS: trust, Logger: zap.NewNop()})
		if err != nil {
			c.Close()
			return nil, err
		}
		c.clients = append(c.clients, client)
	}
	return c, nil
}

// Close closes the connections.
func (c *Cluster) Close() {
	for _, client := range c.clients {
		client.Close()
	}
}

// Resize makes the store hold the objects of exactly this many nodes. It reads what exists, so it also repairs the
// result of an aborted Run, and can be retried.
func (c *Cluster) Resize(ctx context.Context, nodes int) error {
	if nodes < MinNodes {
		return fmt.Errorf("cannot simulate %d nodes: the minimum is %d", nodes, MinNodes)
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	c.nodes = nodes
	var deletedAt int64
	for _, r := range resources {
		if !r.listed() {
			continue
		}
		objects := make([]object, nodes*r.perNode)
		for i := range objects {
			objects[i].number = i
		}
		c.objects[r] = objects
		surplus, err := c.clients[0].Delete(ctx, r.from(len(objects)), clientv3.WithRange(r.end()))
		if err != nil {
			return fmt.Errorf("delete surplus objects: %w", err)
		}
		if surplus.Deleted > 0 {
			deletedAt = surplus.Header.Revision
		}
		if err := c.readRevisions(ctx, r); err != nil {
			return fmt.Errorf("list %s: %w", r.prefix, err)
		}
		if err := c.createMissing(ctx, r); err != nil {
			return fmt.Errorf("create %s: %w", r.prefix, err)
		}
	}
	if deletedAt == 0 {
		return nil
	}
	// The next Run must not pay for removing a larger cluster.
	return c.compact(ctx, deletedAt, clientv3.WithCompactPhysical())
}

func (c *Cluster) compact(ctx context.Context, revision int64, options ...clientv3.CompactOption) error {
	_, err := c.clients[0].Compact(ctx, revision, options...)
	if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("compact: %w", err)
	}
	return nil
}

// readRevisions fills in the objects that exist.
func (c *Cluster) readRevisions(ctx context.Context, r *resource) error {
	const batch = 10_000
	objects := c.objects[r]
	for first := 0; first < len(objects); first += batch {
		end := r.from(min(first+batch, len(objects)))
		page, err := c.clients[0].Get(ctx, r.from(first), clientv3.WithRange(end), clientv3.WithKeysOnly())
		if err != nil {
			return err
		}
		for _, kv := range page.Kvs {
			digits, rest, _ := strings.Cut(string(kv.Key[len(r.prefix):]), "-")
			number, errNumber := strconv.Atoi(digits)
			suffix, errSuffix := strconv.ParseInt(rest, 10, 64)
			if errNumber != nil || errSuffix != nil || number >= len(objects) {
				return fmt.Errorf("unexpected key %q", kv.Key)
			}
			objects[number].suffix, objects[number].revision = suffix, kv.ModRevision
		}
	}
	return nil
}

func (c *Cluster) createMissing(ctx context.Context, r *resource) error {
	const putsPerTxn, concurrency = 100, 4
	var missing []*object
	for i := range c.objects[r] {
		if o := &c.objects[r][i]; o.revision == 0 {
			missing = append(missing, o)
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for batch := range slices.Chunk(missing, putsPerTxn) {
		group.Go(func() error {
			var puts []clientv3.Op
			for _, o := range batch {
				puts = append(puts, clientv3.OpPut(r.key(o), string(c.model.value(r))))
			}
			response, err := c.clients[0].Txn(ctx).Then(puts...).Commit()
			if err != nil {
				return err
			}
			for _, o := range batch {
				o.revision = response.Header.Revision
			}
			return nil
		})
	}
	return group.Wait()
}
