package services

import (
	"fmt"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// In an overload, all responses are late. Each call with which clients react costs twice as much as a heartbeat, so the overload ends
// only if they make fewer calls than heartbeats.
func TestLargeFleet_AddsLittleToAnOverload(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		const machines, length, heartbeats = 10, time.Minute, 18
		setPool(t, c, "first")
		for i := range machines {
			startMachine(t, c, fmt.Sprint("machine-", i), c.User().Client())
			time.Sleep(330 * time.Millisecond)
		}
		callsWith := func(delay time.Duration) float64 {
			before := c.Total("grpc_server_started_total")
			end := c.Clients.Slow(delay)
			time.Sleep(length)
			end()
			return c.Total("grpc_server_started_total") - before
		}
		own := callsWith(0) // of the members' catalogs
		n, expired := (callsWith(2*time.Second)-own)/machines, c.Total(expiredLeases)
		t.Logf("%.1f calls for each machine", n)
		if n > heartbeats || expired > 0 {
			t.Errorf("want at most %d calls; %v leases have expired", heartbeats, expired)
		}
	})
}
