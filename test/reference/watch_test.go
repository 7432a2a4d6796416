//go:build process

package reference

import (
	"context"
	"fmt"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// A counter is a key whose values are the numbers of the rounds, each written exactly once.
type counter struct {
	*client
	store *clientv3.Client
	key   string
}

// newCounter also returns a revision from which to watch the key.
func newCounter(c *client, name string) (_ counter, revision int64) {
	n := counter{client: c, store: c.connect(), key: c.team.prefix() + name}
	return n, c.get(n.store, n.key).Header.Revision + 1
}

// advance writes the next value, and waits until a watcher has received all values in order.
func (n counter) advance(round int, received func() []string) {
	n.t.Helper()
	n.retry("write "+n.key, func(ctx context.Context) error {
		unwritten := clientv3.Compare(clientv3.Version(n.key), "=", round-1)
		_, err := n.store.Txn(ctx).If(unwritten).Then(clientv3.OpPut(n.key, fmt.Sprint("round ", round))).Commit()
		return err
	})
	n.retry("watch "+n.key, func(context.Context) error {
		rounds := received()
		for i, got := range rounds {
			if got != strconv.Itoa(i+1) {
				n.t.Fatalf("event %d is of round %s", i+1, got)
			}
		}
		if len(rounds) != round {
			return fmt.Errorf("%d of %d events have arrived", len(rounds), round)
		}
		return nil
	})
}

// watchCommand runs "kvorum watch", which must print each change once.
type watchCommand struct {
	counter
	process *launch.Child
}

func startWatch(c *client) feature {
	counter, revision := newCounter(c, "watched")
	return watchCommand{counter, c.start(fmt.Sprintf("watch %s --rev %d", counter.key, revision))}
}

func (f watchCommand) check(round int) {
	f.advance(round, func() []string {
		f.mustRun(f.process)
		return linesAfter(f.process.Log.String(), "round ")
	})
}

func (f watchCommand) finish() {}
