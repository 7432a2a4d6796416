//go:build process

package coord

import (
	"fmt"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/quotaclass"
	"github.com/kvorum/kvorum/internal/testenv"
)

func TestLeaseQuota_CountsTheLeasesOfQueuesApart(t *testing.T) {
	testenv.Full(t)
	root, _ := start(t, "--bcrypt-cost=4")
	proxy := root.proxy()
	for _, line := range []string{
		"user add root:r", "user add ann:a", "user add eve:e", "role add team", "user grant-role ann team",
		"role grant-permission team --prefix readwrite mine/", "role grant-permission team --prefix readwrite /kvorum/queues/mine/",
		"quota set --for-user ann --leases 2", "quota set --for-user eve --leases 2", "auth enable",
	} {
		root.run("kvorum " + line)
	}
	ann := site{t, proxy.addr, "ann", "a"}
	const delayed = 10
	for i := range delayed {
		ann.send(fmt.Sprintf("POST queues/mine?delay=%d", 3600+i), "later", 201, "")
	}
	ann.send("POST queues/mine", "now", 201, "")

	// A client that chooses IDs of queues gets a bounded number of leases, and only if it may write a queue.
	conn := root.client().ActiveConnection()
	var lastID atomic.Int64
	grantAll := func(user, password string, class quotaclass.Class) int64 {
		s := coord.NewStore(coord.WithPassword(conn, user, password))
		var granted atomic.Int64
		var clients errgroup.Group
		grant := func(until int64) error {
			for granted.Load() < until {
				request := &etcdserverpb.LeaseGrantRequest{ID: class.LeaseID(lastID.Add(1)), TTL: 3600}
				if _, err := s.Lease.LeaseGrant(t.Context(), request); err != nil {
					return err
				}
				granted.Add(1)
			}
			return nil
		}
		if user == "ann" { // concurrent grants can exceed a quota, so only those far below it are concurrent
			for range 32 {
				clients.Go(func() error { return grant(950) })
			}
		}
		if err := clients.Wait(); err != nil {
			t.Fatal(err)
		}
		if err := grant(2000); !coord.Is(err, fault.LeaseQuota) {
			t.Fatalf("%s after %d leases: %v", user, granted.Load(), err)
		}
		return granted.Load()
	}
	if n := grantAll("eve", "e", quotaclass.WorkerLease) + grantAll("eve", "e", quotaclass.Ordinary); n != 2 {
		t.Errorf("a user without queues has %d leases", n)
	}
	const keys = 3*delayed + 2 + 1
	if n := grantAll("ann", "a", quotaclass.ProducerLease); n+delayed != 2+1000+keys {
		t.Errorf("a producer has got %d more leases", n)
	}

	ann.expect("POST locks/mine?ttl=600", 200, "")
	ann.expect("POST locks/mine?ttl=600&ticket=0123456789abcdef", 409, "")
	ann.expect("POST locks/mine?ttl=600", 429, "quota of leases")
	claim := ann.expect("POST queues/mine/take?ttl=600", 200, "^now$").claim("mine")
	ann.expect("PUT "+claim+"?ttl=900", 200, "")
	ann.expect("POST "+claim+"/release?delay=60", 200, "")
}
