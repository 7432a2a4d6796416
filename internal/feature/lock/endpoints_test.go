package lock

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// roundRobin returns a client that uses its endpoints in turn, as etcd's Go client does. The endpoint with the number in
// cutOff hands calls back. Like that client, it then repeats unary calls but not streams.
func roundRobin(s *memstore.Store, endpoints int64, cutOff *atomic.Int64) kvstore.Store {
	var calls atomic.Int64
	return s.Client(func(c memstore.Call) error {
		if c.Method == "Watch" {
			return c.Execute()
		}
		for calls.Add(1)%endpoints+1 == cutOff.Load() && c.Method != "Status" {
			time.Sleep(100 * time.Millisecond)
			if c.Method == "LeaseKeepAlive" {
				return status.Error(codes.Unavailable, fault.HandedBack.Text)
			}
		}
		return c.Execute()
	})
}

// A holder's other periodic calls can make every renewal begin at the same endpoint.
func TestHold_SurvivesOneEndpointThatIsCutOff(t *testing.T) {
	for _, endpoints := range []int64{2, 3, 5} {
		for _, ttl := range []time.Duration{10 * time.Second, 17 * time.Second, 20 * time.Second, 30 * time.Second} {
			withStore(t, func(t *testing.T, s *memstore.Store) {
				var cutOff atomic.Int64
				h, err := Hold(t.Context(), roundRobin(s, endpoints, &cutOff), Request{Name: "l", TTL: ttl})
				if err != nil {
					t.Fatal(err)
				}
				defer h.Close()
				for n := range endpoints {
					cutOff.Store(n + 1)
					time.Sleep(3 * ttl)
				}
				if h.Err() != nil {
					t.Errorf("%d endpoints, TTL %v: %v", endpoints, ttl, h.Err())
				}
			})
		}
	}
}

func TestRenew_ContinuesAtTheNextEndpoint(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		g := acquire(t, s.Store, Request{Name: "l"})
		for n := range int64(3) {
			var cutOff atomic.Int64
			cutOff.Store(n + 1)
			if _, err := Renew(t.Context(), roundRobin(s, 3, &cutOff), g.Name, g.Lease); err != nil {
				t.Errorf("endpoint %d is cut off: %v", n+1, err)
			}
		}
	})
}
