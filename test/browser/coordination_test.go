package browser

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/kvorumtest"
)

// call sends a request to the HTTP API of the page's member, and decodes the response into result
// unless that is nil.
func (p *page) call(method, path string, result any) http.Header {
	p.t.Helper()
	request, err := http.NewRequestWithContext(p.t.Context(), method, p.url+"/api/v1/"+path, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		p.t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode >= 300 {
		p.t.Fatalf("%s %s: %s: %s: %v", method, path, response.Status, body, err)
	}
	if result != nil {
		if err := json.Unmarshal(body, result); err != nil {
			p.t.Fatalf("%s %s: %v", method, path, err)
		}
	}
	return response.Header
}

func TestServices_OpensAServiceByItsAddress(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/services")
	p.call("PUT", "services/web/n1?addr=10.0.0.1:80&ttl=600", nil)
	for _, address := range []string{"#/services/web", "#/services/web/", "#/services:web"} {
		p.address("#/services/")
		p.sees("1 service")
		p.address(address)
		p.sees("10.0.0.1:80")
	}
}

func TestServices_AreFilteredByTextAndTag(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/services")
	p.call("PUT", "services/web/n1?addr=10.0.0.1:80&ttl=600&tag=canary&meta=zone=north", nil)
	p.call("PUT", "services/web/n2?addr=10.0.0.2:80&ttl=600&meta=zone=south", nil)
	p.call("PUT", "services/billing/n1?addr=10.0.0.3:80&ttl=600&failing=timeout", nil)
	p.sees("billing no passing instance 1 failing web passing 2 passing canary")
	p.fill("Search services", "WE")
	p.seesNo("billing")
	p.paste("Search services", "")
	p.sees("billing")
	p.click("canary")
	p.seesNo("billing")

	p.click("web")
	p.sees("zone=north")
	p.seesNo("10.0.0.2:80")
	p.click("Clear the tag")
	p.fill("Search instances", "south")
	p.sees("10.0.0.2:80")
	p.seesNo("10.0.0.1:80")
}

func TestKeys_HideInternalKeysOutsideTheirFolder(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/config/a", "1", "/kvorum/a", "1", "/kvorum/b", "1", "/more/a", "1")
	p := open(t, cluster.Endpoints()[0], "#/keys/")
	p.sees("2 keys below /")
	p.seesNo("kvorum/")
	p.fill("Search in keys", "a")
	p.sees("2 matches in 2 keys")
	p.click("Folder")
	p.click("Delete")
	p.sees("Delete 2 keys?")
	p.sees("below /kvorum/ are not deleted")
	p.click("Cancel")
	p.click("Show 2 internal keys")
	p.sees("2 keys below /kvorum/")
}

func TestLocks_ReleasesALock(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/overview")
	p.call("POST", "locks/backup?ttl=600", nil)
	p.click("Locks")
	p.click("Release …")
	p.sees("Release backup?")
	p.click("Release")
	p.sees("No lock is held.")
}

func TestLocks_ShowsWhenAnEtcdClientRequestedALock(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	p := open(t, cluster.Endpoints()[0], "#/locks")
	p.await("the cluster to record times", "fetch('/api/v1/events').then(r => r.json()).then(r => r.events.length > 0)")
	lease, err := c.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(t.Context(), fmt.Sprintf("/locks/report/%x", lease.ID), "", clientv3.WithLease(lease.ID)); err != nil {
		t.Fatal(err)
	}
	const requested = "document.querySelector('[aria-label^=Locks] td:nth-child(3)').innerText"
	p.await("the time of the request", `/^\d+ \w+ ago$/.test(`+requested+")")

	// After a compaction, only a lower bound is known.
	if _, err := c.Compact(t.Context(), put(t, c, "/a", "1")); err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Reload())
	p.await("a lower bound", `/^over \d+ \w+ ago$/.test(`+requested+")")
}
