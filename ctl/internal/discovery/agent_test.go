package discovery

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/client/services"
)

// Clients can find an instance before the agent receives the response to its heartbeat.
func TestWithdraw_WaitsIfTheInstanceMayHaveTraffic(t *testing.T) {
	send := func(a *agent) { a.registration() }
	for _, c := range []struct {
		name   string
		leader bool
		before func(*agent)
		want   time.Duration
	}{
		{name: "no heartbeat", before: func(*agent) {}},
		{name: "failing", before: func(a *agent) { a.mu.failing = "starting"; send(a) }},
		{name: "standby", leader: true, before: send},
		{name: "drained", before: func(a *agent) { send(a); a.setStatus(services.Drained) }},
		{name: "passing", before: func(a *agent) { send(a); a.setStatus(services.Passing) }, want: time.Minute},
		{name: "no response yet", before: send, want: time.Minute},
		{name: "a lost response", before: func(a *agent) { send(a); a.setStatus(services.Failing) }, want: time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := &agent{cmd: &cobra.Command{}, flags: &registerFlags{}}
			a.cmd.SetErr(io.Discard)
			a.mu.base = &services.Registration{Leader: c.leader}
			c.before(a)
			began := time.Now()
			if <-a.withdraw(time.Minute); time.Since(began) != c.want {
				t.Errorf("%s: waited %v, want %v", c.name, time.Since(began), c.want)
			}
		})
	}
}
