package scenarios

import (
	"context"
	"strings"
	"testing"
	"time"
)

// These operations make several calls in a row. If all of their attempts had one short timeout, they would never succeed.
func TestSlowNetwork_DelaysRegistrationsReportsAndJobs(t *testing.T) {
	withCluster(t, []string{"--heartbeat-interval=500", "--election-timeout=5000"}, func(t *testing.T, c *cluster) {
		c.setPool("1")
		setDistance := func(d time.Duration) {
			for _, m := range c.members {
				m.host.SetDistance(d)
			}
		}
		setDistance(200 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		p := c.program("", c.urls()...)
		c.machine("distant", p)
		time.Sleep(30 * time.Second)
		if instances, err := p.Resolve(ctx, "web"); len(instances) != 1 {
			t.Errorf("the instances are %v: %v", instances, err)
		}
		if _, list, errs := c.members[0].command("machines /app/ --command-timeout=1m --dial-timeout=1m"); !strings.Contains(list, "distant") {
			t.Errorf("the machine has not reported: %s%s", list, errs)
		}
		setDistance(300 * time.Millisecond)
		if _, err := p.Enqueue(ctx, "mail", nil, nil); err != nil {
			t.Error(err)
		}
	})
}
