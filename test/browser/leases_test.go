package browser

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/kvorumtest"
)

// grant returns a new lease with keys.
func grant(t *testing.T, c *clientv3.Client, keys ...string) clientv3.LeaseID {
	t.Helper()
	lease, err := c.Grant(t.Context(), 6000)
	if err != nil {
		t.Fatal(err)
	}
	attach(t, c, lease.ID, keys...)
	return lease.ID
}

func attach(t *testing.T, c *clientv3.Client, id clientv3.LeaseID, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if _, err := c.Put(t.Context(), key, "x", clientv3.WithLease(id)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLeases_AreSearchedAndPaged(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	for range 104 {
		grant(t, c)
	}
	id := grant(t, c, "Nightly-Report")
	p := open(t, cluster.Endpoints()[0], "#/leases")
	p.sees("1 to 100 of 105")
	p.click("Next page")
	p.sees("101 to 105 of 105")
	for _, text := range []string{"ly-rep", strings.ToUpper(fmt.Sprintf("%018x", id))} {
		p.fill("Find leases", "no such key")
		p.sees("No lease has this ID or key.")
		p.fill("Find leases", text)
		p.sees("Nightly-Report")
	}
}

func TestLeases_OfOthersStayHidden(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	grant(t, c)
	grant(t, c, "/config/a", "/secret/a")
	grant(t, c, "/config/session")
	enableAuth(t, c)
	p := open(t, cluster.Endpoints()[0], "#/leases")
	p.signIn("kim")
	p.sees("/config/session")
	p.cannotClick("Revoke …")
	if rows := eval[int](p, "document.querySelectorAll('tbody tr').length"); rows != 1 {
		t.Errorf("kim sees %d leases, want 1", rows)
	}
	p.fill("Find leases", "secret")
	p.sees("No lease has this ID or key.")
}

func TestRevoke_DeletesOnlyTheKeysThatItHasShown(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	id := grant(t, c)
	p := open(t, cluster.Endpoints()[0], "#/leases")
	p.click("Revoke …")
	p.sees("The lease has no keys.")
	for i := range 11 {
		attach(t, c, id, fmt.Sprintf("/late/%d", i))
	}
	p.click("Revoke")
	p.sees("the keys of the lease have changed")
	expect(t, c, "/late/0", "x", 1)
	p.sees("These keys are deleted immediately: /late/0")
	p.cannotClick("Revoke")
	p.fill("To confirm", "11")
	p.click("Revoke")
	p.sees("was revoked.")
	expect(t, c, "/late/0", "", 0)
}
