//go:build process && unix

package queues

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestQueues_WorkInEachSetting(t *testing.T) {
	cluster.InEachSetting(t, []string{"readwrite --queue mail"}, func(t *testing.T, c *cluster.Cluster) {
		testBatches(t, c.User())
		testQueues(t, c)
	})
}

func testQueues(t *testing.T, c *cluster.Cluster) {
	u, ctx := c.User(), within(t)
	p := u.Client()
	u.Exits(0, "1\n", "enqueue mail first")
	u.Want("POST queues/mail?id=order&attempts=1", "invalid", 201, `"id":2,`)
	u.Want("POST queues/mail?id=order&attempts=1", "invalid", 200, `"id":2,"duplicate":true`)
	must(t, errorOf(p.Enqueue(ctx, "mail", []byte("third"), nil)))
	must(t, errorOf(p.Enqueue(ctx, "mail", []byte("delayed"), &client.EnqueueOptions{Delay: time.Hour})))

	// A claim outlasts the restart of the leader.
	claim := u.Want("POST queues/mail/take?ttl=600", "", 200, "first").Claim("mail")
	c.RestartLeader()
	u.Await("GET queues/mail", `"waiting":2,"claimed":1,"delayed":1,`)
	u.Want("DELETE "+claim, "", 204, "")

	handled := make(chan string, 10)
	defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
		return p.Work(ctx, "mail", func(_ context.Context, j client.Job) error {
			handled <- string(j.Body)
			if string(j.Body) == "invalid" {
				return errors.New("no such address")
			}
			return nil
		}, nil)
	})()
	u.Await("GET queues/mail", `"waiting":0,"claimed":0,"delayed":1,"dead":1,"total":4,`)
	if len(handled) != 2 || <-handled != "invalid" || <-handled != "third" {
		t.Error("the worker has not received the second and the third job once each, in their order")
	}
	u.Exits(0, "0/18", "queues delayed mail")
	u.Exits(0, "Canceled 1 job", "queues cancel mail 4")
	if c.Options.LastRelease == 0 { // that release lacks these routes
		u.Want("GET queues/mail/waiting", "", 200, `"jobs":[]`)
		u.Want("DELETE queues/mail/jobs/4", "", 404, "")
	}
	u.Exits(0, "no such address", "queues dead mail")
	u.Exits(0, "Discarded 1 job", "queues discard mail all")
}
