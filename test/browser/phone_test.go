package browser

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/kvorumtest"
)

// overflowing lists the tables that scroll sideways, and the controls outside the window. If the page scrolls sideways,
// it lists all that is outside.
const overflowing = `(() => {
	const scrolls = e => e.scrollWidth > e.clientWidth;
	const outside = e => e.checkVisibility() && e.getBoundingClientRect().right > innerWidth;
	const all = selector => [...document.querySelectorAll(selector)];
	return [
		...all('html, .scroll').filter(scrolls),
		...all(scrolls(document.documentElement) ? 'body *' : 'main button, main input, main h1').filter(outside),
	].slice(0, 8).map(e => e.outerHTML.slice(0, 120));
})()`

// longName is as long as the name of a service may be, and has no place for a line break.
var longName = strings.Repeat("w", 63)

// failApplications creates one problem of each kind, and two leases. Of these, kim may see the service "billing", the
// quota of /config/, and one lease.
func failApplications(t *testing.T, p *page, c *clientv3.Client) {
	t.Helper()
	put(t, c, "/config/colour", "blue", "/config/"+longName, longName)
	for _, key := range []string{"/config/session", "/secret/" + longName} {
		lease, err := c.Grant(t.Context(), 600)
		if err == nil {
			_, err = c.Put(t.Context(), key, "", clientv3.WithLease(lease.ID))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	p.call("PUT", "quotas/prefix?prefix=/config/&keys=3", nil)
	for _, name := range []string{"billing", longName} {
		p.call("PUT", fmt.Sprintf("services/%s/%s?addr=10.0.0.1:80&ttl=600&tag=%[2]s&meta=a=%[2]s&failing=%[2]s", name, longName), nil)
	}
	// The report of a machine, with a TTL that outlasts the test.
	_, err := services.Heartbeat(t.Context(), kvstore.NewStore(c.ActiveConnection()), &services.Registration{
		Service: "kvorum-sync", ID: "web1", Weight: 1, TTL: 10 * testTimeout, Failing: "unexpected <b>",
		Meta: map[string]string{"machine": "web1", "target": "/etc/" + longName, "prefix-0": `"/config/"`},
	})
	if err != nil {
		t.Fatal(err)
	}
	p.call("POST", "queues/"+longName+"?attempts=1", nil)
	receipt := p.call("POST", "queues/"+longName+"/take?ttl=600&wait=60s", nil).Get("Kvorum-Receipt")
	p.call("POST", "queues/"+longName+"/claims/"+receipt+"/release", nil)
	p.call("POST", "locks/"+longName+"?ttl=600", nil)
}

func TestPages_WorkOnAPhoneForEveryUser(t *testing.T) {
	cluster := kvorumtest.Start(t, 1, "--backup-to="+t.TempDir())
	c := cluster.Client()
	p := open(t, cluster.Endpoints()[0], "#/overview")
	failApplications(t, p, c)
	key, end := services.Range("billing")
	if _, err := c.RoleAdd(t.Context(), "billing"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.RoleGrantPermission(t.Context(), "billing", key, end, clientv3.PermissionType(clientv3.PermRead)); err != nil {
		t.Fatal(err)
	}
	mustRelease(t, c, "colour", longName)
	enableAuth(t, c, "billing")
	p.do(chromedp.EmulateViewport(390, 844))

	views := []struct{ address, root, kim string }{
		{"#/overview", "4 problems need attention.", "2 problems need attention."},
		{"#/overview", "2 services have no passing instance", "The service billing has no passing instance"},
		{"#/overview", "A configuration was rejected on web1", "The quota of /config/ is almost or fully used"},
		{"#/overview", "1 dead job in the queue", "Cluster status: Healthy"},
		{"#/keys/", "secret/", "config/"},
		{"#/keys/config/" + longName, "Edit", "kim has read-only access"},
		{"#/keys/config/" + longName + "?view=history", "Current version", "Current version"},
		{"#/keys/secret/key?view=history", "No history", "kim does not have permission to view this"},
		{"#/releases", "/shop/", "There are no releases that you may view."},
		{"#/releases/shop/", longName, "read --releases /shop/"},
		{"#/live", "/config/colour", "Watch one of your prefixes: /config/"},
		{"#/leases", "/secret/", "/config/session"},
		{"#/services", longName, "1 service has no passing instance"},
		{"#/services/billing", "a=" + longName, "a=" + longName},
		{"#/services/" + longName, "No instance is passing", "grant-permission ROLE read --service"},
		{"#/machines", "unexpected <b>", "kim does not have permission to view the reports"},
		{"#/locks", longName, "No lock that you may view is held."},
		{"#/queues", longName, "There are no queues that you may view."},
		{"#/queues/" + longName + "?state=dead", "Discard …", "--queue " + longName},
		{"#/cluster", "One member", "One member"},
		{"#/usage", "Keys 3 of 3", "Keys 3 of 3"},
		{"#/access", "Read and write access", "Only your own are shown."},
		{"#/backups", "Verified", "requires the role system:backup"},
	}
	for _, user := range []string{"root", "kim"} {
		p.do(chromedp.Reload())
		p.signIn(user)
		visited := map[string]bool{}
		for _, view := range views {
			p.address(view.address)
			p.sees(map[string]string{"root": view.root, "kim": view.kim}[user])
			p.seesNo("could not be")
			p.seesNo("permission denied")
			if found := eval[[]string](p, overflowing); len(found) > 0 {
				t.Errorf("%s as %s: too wide: %q", view.address, user, found)
			}
			visited[eval[string](p, "document.querySelector('main').className")] = true
		}
		if pages := eval[int](p, "document.querySelectorAll('[aria-label=Pages] a').length"); len(visited) != pages {
			t.Errorf("only %d of %d pages were checked: %v", len(visited), pages, visited)
		}
		p.click(user + ", settings")
		p.click("Sign out")
		p.sees("The cluster is healthy.")
	}
}
