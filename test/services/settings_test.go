//go:build process && unix

package services

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestServices_WorkInEachSetting(t *testing.T) {
	cluster.InEachSetting(t, []string{"readwrite --service web"}, func(t *testing.T, c *cluster.Cluster) {
		u, ctx := c.User(), within(t)
		p := u.Client()
		finds := func(ids ...string) {
			t.Helper()
			lists(u, "web", strings.Join(ids, ":passing ")+":passing")
			wait.For(t, fmt.Sprint("the client to resolve ", ids), func() bool {
				found, err := p.Resolve(ctx, "web")
				return err == nil && slices.EqualFunc(found, ids, func(in client.Instance, id string) bool { return in.ID == id })
			})
		}
		agent := u.Start("register web 10.0.0.1:80 --id agent --no-check --drain-wait 0s")
		u.Want("PUT services/web/http", "addr=10.0.0.2:80&ttl=600", 200, `"passing"`)
		registration, err := p.Register(ctx, "web", client.Instance{ID: "program", Addr: "10.0.0.3:80"}, nil)
		must(t, err)
		finds("agent", "http", "program")

		// The instances and the client's list outlast the restart of the leader.
		c.RestartLeader()
		finds("agent", "http", "program")
		u.Run("drain web/agent")
		finds("http", "program")
		registration.SetHealth(errors.New("the disk is full"))
		finds("http")
		u.Exits(0, "the disk is full", "services web")
		u.Run("drain web/agent --undo")
		finds("agent", "http")

		agent.Stop()
		must(t, registration.Close())
		lists(u, "web?all", "http:passing")
	})
}
