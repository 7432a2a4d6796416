package browser

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/kvorumtest"
)

// followShop starts three machines that accept any content.
func followShop(t *testing.T, c *clientv3.Client) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, name := range []string{"web1", "web2", "web3"} {
		accept := subscriber.Handler{Apply: func(context.Context, release.Content) error { return nil }}
		running.Go(func() { _ = subscriber.Follow(t.Context(), shopOf(c).Folder, release.Machine{Name: name}, accept) })
	}
}

func (p *page) cannotClick(name string) {
	p.t.Helper()
	if eval[bool](p, fmt.Sprintf("!!%s(%s, %q)", find, quote(name), controls)) {
		p.t.Fatalf("%q is enabled", name)
	}
}

func TestSave_StagesANewKeyAndRepeatsItsRollout(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/shop/colour", "blue")
	followShop(t, c)
	p := open(t, cluster.Endpoints()[0], "#/machines")
	p.sees("3 of 3 configurations current.")
	p.address("#/keys/shop/")
	p.click("New key")
	p.fill("Key", "/shop/limits.json")
	p.fill("Value", `{"pool":`)
	p.fill("Message", "Add limits")
	p.sees("the first release of /shop/, which reaches all machines at once")
	p.click("Save")
	p.sees("does not parse")
	p.cannotClick("Continue without a release")
	p.fill("Value", `{"pool":4711}`)
	for stages, problem := range map[string]string{"1:manaul": "is not valid", "tag=canry": "selects no machine"} {
		p.typeStages(stages)
		p.click("Save")
		p.sees(problem)
		p.cannotClick("Continue without a release")
	}
	p.typeStages("1:manual")
	p.click("Save")
	p.sees("observing 1 of 3 machines. Waiting for approval.")
	p.address("#/key/shop/limits.json")
	p.sees("Release 2 of /shop/ is being rolled out. It changes this key")
	p.address("#/keys/shop/colour")
	p.sees("Copy as")
	p.sees("Release 2 of /shop/ is being rolled out.")

	lock, err := c.Get(t.Context(), release.Root+"/shop/.release/lock")
	if err != nil || len(lock.Kvs) != 1 {
		t.Fatal(lock, err)
	}
	if _, err := c.Revoke(t.Context(), clientv3.LeaseID(lock.Kvs[0].Lease)); err != nil { // as if the member had stopped
		t.Fatal(err)
	}
	p.address("#/releases/shop/")
	p.click("Repeat")
	p.sees("4711")
	p.click("Repeat rollout")
	p.sees("observing 1 of 3 machines. Waiting for approval.")
	p.click("Approve")
	p.sees("4711")
	p.click("Approve stage")
	p.sees("Release 3 is current.")
}

func TestSave_WaitsWhileItsStagesAreUnknown(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	mustRelease(t, cluster.Client(), "a.json", "Begin")
	followShop(t, cluster.Client())
	var failing atomic.Value
	failing.Store("/api/v1/releases/owner")
	address := reverseProxy(t, cluster.Endpoints()[0], func(w http.ResponseWriter, r *http.Request) bool {
		fails := r.URL.Path == failing.Load()
		if fails {
			http.Error(w, r.URL.Path+" is down", http.StatusServiceUnavailable)
		}
		return fails
	})
	p := open(t, address, "#/keys/shop/a.json")
	p.edit("{")
	p.sees("releases/owner is down")
	p.cannotClick("Save")
	failing.Store("/api/v1/releases")
	p.fill("Message", "Break it")
	p.sees("releases is down")
	p.cannotClick("Save")
	failing.Store("")
	p.click("Try it on one machine first")
	p.click("Save")
	p.sees("does not parse")
	p.click("Allow the invalid value")
	p.click("Save")
	p.sees("observing 1 of 3 machines. Waiting for approval.")
}
