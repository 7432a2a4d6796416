package scenarios

import (
	"fmt"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
)

func TestLargeFleet_KeepsShortLeasesWhenAMemberFreezes(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		for i := range 12 {
			p := c.program("", c.urls()...)
			_, err := p.Register(within(t), "web", client.Instance{ID: fmt.Sprint(i), Addr: "127.0.0.1:80"}, &client.RegisterOptions{TTL: 3 * time.Second})
			must(t, err)
			if i%2 == 0 { // its watch stream carries heartbeats; the others renew by separate calls
				_, err = p.Resolve(within(t), "web")
				must(t, err)
			}
			time.Sleep(130 * time.Millisecond)
		}
		for _, m := range c.others(c.leader()) { // an election would extend the leases
			time.Sleep(5 * time.Second)
			thaw := m.host.Freeze()
			time.Sleep(8 * time.Second)
			thaw()
			if n := c.total(expiredLeases); n > 0 {
				t.Fatalf("%s was frozen: %v leases have expired", m.name, n)
			}
		}
	})
}
