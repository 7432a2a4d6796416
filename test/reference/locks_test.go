//go:build process

package reference

import (
	"context"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// holdScript runs under a lock or as the leader.
const holdScript = `echo "holds $KVORUM_LOCK_FENCE"; exec sleep infinity`

// contest is a lock or an election with two candidates. The first must hold it throughout, and the second must keep
// its place in the line.
type contest struct {
	*client
	store          *clientv3.Client
	name           string
	holder, waiter *launch.Child
	fence          string  // of the holder
	created        []int64 // the create revisions of both candidates' keys
}

// startContest starts the candidates "first" and "second" with the given command lines.
func startContest(c *client, name string, line func(candidate string) string) *contest {
	f := &contest{client: c, store: c.connect(), name: name}
	f.holder = c.start(line("first")+" "+c.ttlFlag("")+" -- sh -c", holdScript)
	f.fence = c.awaitLine(f.holder, "holds ")
	f.waiter = c.start(line("second")+" "+c.ttlFlag("")+" -- sh -c", holdScript)
	c.retry("wait for "+name, func(context.Context) error {
		c.mustRun(f.holder, f.waiter)
		if f.created = f.candidates(); len(f.created) != 2 {
			return fmt.Errorf("there are %d candidates", len(f.created))
		}
		return nil
	})
	return f
}

func startLock(c *client) feature {
	return startContest(c, c.team.lock(), func(candidate string) string {
		return "lock " + c.team.lock() + " --owner " + candidate
	})
}

func (f *contest) candidates() (created []int64) {
	for _, kv := range f.get(f.store, f.name+"/", clientv3.WithPrefix()).Kvs {
		created = append(created, kv.CreateRevision)
	}
	slices.Sort(created)
	return created
}

func (f *contest) check(int) {
	f.mustRun(f.holder, f.waiter)
	if now := f.candidates(); !slices.Equal(now, f.created) {
		f.t.Fatalf("a candidate has lost its key: the create revisions were %v, and are %v", f.created, now)
	}
	if len(linesAfter(f.waiter.Log.String(), "holds ")) > 0 {
		f.t.Fatal("both candidates run their commands")
	}
}

// finish hands over to the second candidate.
func (f *contest) finish() {
	f.run("put --fence %s %s%s first", f.fence, f.team.prefix(), f.name)
	f.holder.Stop()
	f.run("put --fence %s %s%s second", f.awaitLine(f.waiter, "holds "), f.team.prefix(), f.name)
}

// election is a contest that "kvorum elect --listen" observes.
type election struct {
	*contest
	listener *launch.Child
}

func startElection(c *client) feature {
	f := election{contest: startContest(c, c.team.election(), func(candidate string) string {
		return "elect " + c.team.election() + " " + candidate
	})}
	f.listener = c.start("elect --listen " + f.name)
	c.awaitLine(f.listener, "first")
	return f
}

func (f election) check(round int) {
	f.contest.check(round)
	f.mustRun(f.listener)
	if len(linesAfter(f.listener.Log.String(), "second")) > 0 {
		f.t.Fatal("the listener reports the second candidate as the leader")
	}
}

func (f election) finish() {
	f.contest.finish()
	f.awaitLine(f.listener, "second")
}
