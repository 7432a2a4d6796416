package browser

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/kvorumtest"
)

func TestUsage_ShowsClientsAndPrefixes(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	c := cluster.Client()
	for i, key := range []string{"/shop/a", "/shop/a", "/shop/b", "/<b>\x1b\xff/a", "flat"} {
		if _, err := c.Put(t.Context(), key, strings.Repeat("x", 100<<10>>i)); err != nil {
			t.Fatal(err)
		}
	}
	<-c.Watch(t.Context(), "/watched/", clientv3.WithCreatedNotify())
	p := open(t, cluster.Endpoints()[0], "#/usage")
	for _, text := range []string{"3 members, last 10 seconds.", "127.0.0.1", "/<b>", "others"} {
		p.sees(text)
	}
	p.sees("Calls per second Received bytes/s Sent bytes/s Written bytes/s Active avg. calls")
	p.sees("Keys count Size bytes History bytes")
	first := func(prefix string) {
		t.Helper()
		p.await(prefix+" in the first row", fmt.Sprintf(
			`document.querySelector('[aria-label=Prefixes] td').innerText.startsWith(%s)`, quote(prefix)))
	}
	p.click("History")
	first("/shop/")
	p.sees("100 KiB")
	eval[bool](p, `[...document.querySelectorAll('[aria-label=Prefixes] button')]
		.find(b => b.innerText === 'Watchers').click() ?? true`)
	first("/watched/")
	p.await("the page to fit the window", "document.documentElement.scrollWidth <= innerWidth")

	cluster.Stop(2)
	p.sees("is missing: it does not respond.")
}
