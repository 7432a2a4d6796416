package registrar

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/feature/services"
)

// Clients can find an instance before the agent receives the response to its heartbeat.
func TestWithdraw_WaitsIfTheInstanceMayHaveTraffic(t *testing.T) {
	send := func(a *Agent) { a.Registration() }
	for _, c := range []struct {
		name   string
		leader bool
		before func(*Agent)
		want   time.Duration
	}{
		{name: "no heartbeat", before: func(*Agent) {}},
		{name: "failing", before: func(a *Agent) { a.mu.failing = "starting"; send(a) }},
		{name: "standby", leader: true, before: send},
		{name: "drained", before: func(a *Agent) { send(a); a.setStatus(services.Drained) }},
		{name: "passing", before: func(a *Agent) { send(a); a.setStatus(services.Passing) }, want: time.Minute},
		{name: "no response yet", before: send, want: time.Minute},
		{name: "a lost response", before: func(a *Agent) { send(a); a.setStatus(services.Failing) }, want: time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := &Agent{options: Options{Logf: t.Logf}}
			a.mu.base = &services.Registration{Leader: c.leader}
			c.before(a)
			began := time.Now()
			<-a.Withdraw(time.Minute)
			if time.Since(began) != c.want {
				t.Errorf("%s: waited %v, want %v", c.name, time.Since(began), c.want)
			}
		})
	}
}
