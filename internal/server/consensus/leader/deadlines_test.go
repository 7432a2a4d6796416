package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// newRemover returns the leadership of a member that removes expired keys while
// it leads.
func (c *testCluster) newRemover(o DeadlineOptions) *Leadership {
	d := NewDeadlines(o, c)
	c.deadlines = append(c.deadlines, d)
	leadership, ended := new(Leadership), make(chan error, 1)
	ctx, stop := context.WithCancel(context.Background())
	go func() { ended <- leadership.Run(ctx, d.Run) }()
	c.t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			c.t.Error(err)
		}
	})
	return leadership
}

// setKey sets a v2 key that expires at a time since the start, or never if that
// is 0.
func (c *testCluster) setKey(path string, end time.Duration) {
	c.t.Helper()
	q := state.TreeRequest{Op: state.TreeSet, Path: path}
	if end != 0 {
		q.Deadline = c.began.Add(end).UnixNano()
	}
	if out := c.do(state.Tree, state.Command{Encoded: q.Append(nil)}); out.Refusal != nil {
		c.t.Fatal(out.TreeError)
	}
}

// expired returns the paths that have expired, in the order of their revisions.
func (c *testCluster) expired() (paths []string) {
	v := c.View()
	for at := v.OldestTreeChange(); at <= v.Revision; at++ {
		changes, err := v.TreeChanges(at)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, change := range changes {
			if change.Action == "expire" {
				paths = append(paths, change.Node.Path)
			}
		}
	}
	return paths
}

// by sleeps until a time since the start, and checks which keys have expired.
func (c *testCluster) by(moment time.Duration, want ...string) {
	c.t.Helper()
	time.Sleep(moment - time.Since(c.began)) // of the bubble
	synctest.Wait()
	if got := c.expired(); !slices.Equal(got, want) {
		c.t.Fatalf("after %v: %v have expired, want %v", moment, got, want)
	}
}

// soon is how late a key may expire.
const soon = 500 * time.Millisecond

func TestDeadlines_ExpireOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.setKey("/before", 2*time.Second) // before the first election
		leadership := c.newRemover(DeadlineOptions{})
		leadership.SetTerm(1)
		synctest.Wait()
		c.setKey("/later", 9*time.Second)
		c.setKey("/now", time.Nanosecond)
		c.setKey("/again", 2*time.Second)
		c.setKey("/kept", 2*time.Second)
		c.by(soon, "/now")
		c.setKey("/kept", 0)
		c.setKey("/again", 4*time.Second)
		c.by(2*time.Second-time.Millisecond, "/now")
		c.by(2*time.Second+soon, "/now", "/before")
		c.by(4*time.Second-time.Millisecond, "/now", "/before")
		c.by(4*time.Second+soon, "/now", "/before", "/again")
		c.by(time.Minute, "/now", "/before", "/again", "/later")
	})
}

func TestDeadlines_ExpireInOrderAndInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.newRemover(DeadlineOptions{Batch: 40}).SetTerm(1)
		var want []string
		for i := range 300 {
			path := fmt.Sprint("/", 999-i)
			c.setKey(path, time.Minute+time.Duration(i))
			want = append(want, path)
		}
		before := c.commands()
		c.by(time.Minute - time.Millisecond)
		c.by(time.Minute+soon, want...)
		if n := c.commands() - before; n > 9 {
			t.Errorf("%d commands", n)
		}
	})
}

func TestDeadlines_ExpireOnlyByTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		a, b := c.newRemover(DeadlineOptions{}), c.newRemover(DeadlineOptions{})
		c.setKey("/a", time.Second)
		c.by(2 * time.Second)

		// The proposal of a deposed leader is refused.
		hold := make(chan struct{})
		c.set(func() { c.mu.hold = hold })
		a.SetTerm(1)
		synctest.Wait()
		c.set(func() { c.mu.term, c.mu.hold = 2, nil })
		close(hold)
		c.by(3 * time.Second)

		c.set(func() { c.mu.propose = errors.New("no quorum") })
		a.SetTerm(0)
		b.SetTerm(2)
		c.by(4 * time.Second)
		c.set(func() { c.mu.propose = nil })
		c.by(4*time.Second+soon, "/a")
	})
}

func TestDeadlines_AllowRefreshesAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.setKey("/alive", 5*time.Second)
		c.setKey("/dead", 5*time.Second)
		leadership := c.newRemover(DeadlineOptions{AfterOutage: func() bool { return true }})
		c.by(20 * time.Second)
		leadership.SetTerm(1)
		c.by(29 * time.Second)
		c.setKey("/alive", time.Minute)
		c.by(30*time.Second+soon, "/dead")
		c.by(time.Minute+soon, "/dead", "/alive")
	})
}
