package queues

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const noSpace = "database space exceeded"

func TestLeaseQuota_CountsTheLeasesOfQueuesApart(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		root := c.User()
		proxy := root.ViaProxy("")
		for _, line := range []string{
			"user add root:pw", "user add ann:pw", "user add eve:pw", "role add team", "user grant-role ann team",
			"role grant-permission team --prefix readwrite mine/", "role grant-permission team --prefix readwrite /kvorum/queues/mine/",
			"quota set --for-user ann --leases 2", "quota set --for-user eve --leases 2", "auth enable",
		} {
			root.Run(line)
		}
		ann := proxy.As("ann")
		const delayed = 10
		for i := range delayed {
			ann.Want(fmt.Sprintf("POST queues/mine?delay=%d", 3600+i), "later", 201, "")
		}
		ann.Want("POST queues/mine", "now", 201, "")

		// A client that chooses IDs of queues gets a bounded number of leases, and only if it may write a queue.
		conn := root.Etcd().ActiveConnection()
		var lastID atomic.Int64
		grantAll := func(user string, class keyspace.QuotaClass) int64 {
			s := kvstore.NewStore(kvstore.WithPassword(conn, user, cluster.Password))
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
			if err := grant(2000); !kvstore.Is(err, fault.LeaseQuota) {
				t.Fatalf("%s after %d leases: %v", user, granted.Load(), err)
			}
			return granted.Load()
		}
		if n := grantAll("eve", keyspace.WorkerLease) + grantAll("eve", keyspace.OrdinaryClass); n != 2 {
			t.Errorf("a user without queues has %d leases", n)
		}
		const keys = 3*delayed + 2 + 1
		if n := grantAll("ann", keyspace.ProducerLease); n+delayed != 2+1000+keys {
			t.Errorf("a producer has got %d more leases", n)
		}

		ann.Want("POST locks/mine?ttl=600", "", 200, "")
		ann.Want("POST locks/mine?ttl=600&ticket=0123456789abcdef", "", 409, "")
		ann.Want("POST locks/mine?ttl=600", "", 429, "quota of leases")
		claim := ann.Match("POST queues/mine/take?ttl=600", "", 200, "^now$").Claim("mine")
		ann.Want("PUT "+claim+"?ttl=900", "", 200, "")
		ann.Want("POST "+claim+"/release?delay=60", "", 200, "")
	})
}

func TestQuota_CoversQueuesAndServicesByName(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"ann": {"readwrite --prefix /"}})
		root := c.Admin()
		ann := root.As("ann")
		shows := func(command string, rows ...string) bool {
			output := root.Run(command)
			for _, row := range rows {
				if !regexp.MustCompile("(?m)" + row).MatchString(output) {
					return false
				}
			}
			return true
		}
		root.Run("quota set --queue mail --bytes 1KiB")
		root.Run("quota set --service web --keys 1")
		ann.Want("POST queues/mail", strings.Repeat("x", 2000), 429, noSpace)
		ann.Want("POST queues/other", strings.Repeat("x", 2000), 201, "")
		register := func(id string) int {
			return ann.Send("PUT services/web/"+id+"?addr=127.0.0.1:80&ttl=600", "").Status
		}
		if first, second := register("a"), register("b"); first >= 300 || second != 429 {
			t.Errorf("two instances with a quota of one key have the statuses %d and %d", first, second)
		}

		if !shows("quota list", ` NAME$`, `^/kvorum/queues/mail/ .* queue mail$`, ` service web$`, ` service web \(records\)$`) {
			t.Error(root.Run("quota list"))
		}
		if !shows("top --by prefix", `^queue other `, `^service web +\d`, `^/kvorum/ `) {
			t.Error(root.Run("top --by prefix"))
		}

		root.Run("quota delete --service web")
		root.Run("quota delete --queue mail")
		if status := register("b"); status >= 300 || !shows("quota list", "^No quotas$") {
			t.Errorf("without quotas, an instance has the status %d", status)
		}
	})
}

func TestQuota_DoesNotCountFinishedJobs(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		root := c.User()
		root.Run("quota set --queue mail --bytes 4KiB")
		for _, s := range []cluster.User{root, root.ViaProxy("")} {
			for range 20 {
				s.Want("POST queues/mail", strings.Repeat("x", 500), 201, "")
				s.Want("DELETE "+s.Want("POST queues/mail/take", "", 200, "").Claim("mail"), "", 204, "")
			}
		}
		if findings := root.Want("GET findings", "", 200, "").Body; strings.Contains(findings, "prefix-quota") {
			t.Errorf("the empty queue has a finding: %s", findings)
		}
	})
}

func TestQuota_KeepsTheHistoryOfAQueueFromFillingTheStore(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: []string{"--quota-backend-bytes=16777216"}}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Run("quota set --queue mail --bytes 1MiB")
		value, random := make([]byte, 100<<10), rand.NewChaCha8([32]byte{})
		r := cluster.Response{Status: 200}
		for r.Status < 300 {
			_, _ = random.Read(value)
			r = s.Send("PUT kv?key=/kvorum/queues/mail/x", string(value))
		}
		if !strings.Contains(r.Body, noSpace) {
			t.Fatalf("%d %s", r.Status, r.Body)
		}
		s.Want("POST queues/mail", string(value), 429, noSpace)
		s.Want("POST queues/other", "job", 201, "")
		s.Want("PUT kv?key=/other", string(value), 200, "")
	})
}

func TestQuota_StopsABusyQueueBeforeAnyOther(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: []string{"--quota-backend-bytes=16777216"}}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Run("quota set --queue busy --bytes 1MiB")
		s.Want("POST queues/busy", "waiting", 201, "")
		job, random := make([]byte, 200<<10), rand.NewChaCha8([32]byte{})
		jobs := 0
		for ; ; jobs++ {
			_, _ = random.Read(job)
			if r := s.Send("POST queues/busy", string(job)); r.Status != 201 {
				if r.Status != 429 {
					t.Fatalf("the busy queue was stopped with %d %s", r.Status, r.Body)
				}
				break
			}
			s.Want("DELETE "+s.Want("POST queues/busy/take", "", 200, "").Claim("busy"), "", 204, "")
		}
		if jobs < 15 {
			t.Errorf("the queue was stopped after %d jobs, before the store was half full", jobs)
		}
		s.Want("POST queues/other", "job", 201, "")
		s.Want("DELETE "+s.Want("POST queues/busy/take", "", 200, "").Claim("busy"), "", 204, "")
		s.Match("GET findings", "", 200, "prefix-quota-almost-used.*compact")
	})
}

func TestQuota_LetsWorkersEmptyAFullQueue(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		root := c.User()
		s := root.ViaProxy("")
		for queue, limit := range map[string]string{"keys": "--keys 7", "bytes": "--bytes 4KiB"} {
			root.Run("quota set /kvorum/queues/" + queue + "/ " + limit)
			jobs := 0
			for ; jobs < 100 && s.Send("POST queues/"+queue, strings.Repeat("x", 100)).Status == 201; jobs++ {
			}
			s.Want("POST queues/"+queue, strings.Repeat("x", 100), 429, noSpace)
			claim := s.Want("POST queues/"+queue+"/take?ttl=600", "", 200, "").Claim(queue)
			s.Want("PUT "+claim+"?ttl=900", "", 200, "")
			s.Want("POST "+claim+"/release?delay=0", "", 200, "")
			for range jobs {
				s.Want("DELETE "+s.Want("POST queues/"+queue+"/take?ttl=600", "", 200, "").Claim(queue), "", 204, "")
			}
		}
		s.Want("POST queues/keys", "job", 201, "")
	})
}
