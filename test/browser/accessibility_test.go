package browser

import (
	"fmt"
	"os"
	"testing"

	protocol "github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/kvorumtest"
)

// axeFile is installed by "make browser".
const axeFile = "../../bin/axe/node_modules/axe-core/axe.min.js"

type violation struct {
	ID    string   `json:"id"`
	Help  string   `json:"help"`
	Nodes []string `json:"nodes"`
}

func TestAccessibility(t *testing.T) {
	axe, err := os.ReadFile(axeFile)
	if err != nil {
		testenv.Missing(t, "axe-core is not installed: run make browser")
	}
	cluster := kvorumtest.Start(t, 3, "--backup-to="+t.TempDir())
	c := cluster.Client()
	before := put(t, c, "/config/a.json", `{"a":1}`, "/config/b", "x")
	put(t, c, "/config/a.json", `{"a":2}`)
	lease, err := c.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(t.Context(), fmt.Sprintf("/locks/x/%x", lease.ID), "holder", clientv3.WithLease(lease.ID)); err != nil {
		t.Fatal(err)
	}

	mustRelease(t, c, "colour", "Choose a colour")

	p := open(t, cluster.Endpoints()[0], "#/overview")
	p.call("PUT", "services/web/n1?addr=10.0.0.1:80&ttl=600&tag=v1&meta=zone=a&failing=timeout", nil)
	p.addDeadJobs("mail", 1)
	// axe-core looks at the page with means that its policy forbids.
	if _, err := chromedp.Call(p.ctx, protocol.SetBypassCSP, protocol.SetBypassCSPParams{Enabled: true}); err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Reload())
	p.sees("Healthy")
	eval[any](p, string(axe)+"; void 0")
	check := func(address, text string) {
		for _, theme := range []string{"light", "dark"} {
			t.Run(address+" "+theme, func(t *testing.T) {
				defer func(outer *testing.T) { p.t = outer }(p.t)
				p.t = t
				p.theme(theme)
				p.address("#/none") // closes dialogs
				p.address(address)
				p.sees(text)
				for _, v := range eval[[]violation](p, `axe.run({runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice']})
					.then(r => r.violations.map(v => ({id: v.id, help: v.help, nodes: v.nodes.map(n => n.html.slice(0, 200) + ' ' + n.failureSummary.slice(0, 300))})))`) {
					t.Errorf("%s: %s: %q", v.ID, v.Help, v.Nodes)
				}
			})
		}
	}
	for _, view := range []struct{ address, text string }{
		{"#/overview", "Recent configuration changes"}, {"#/keys/config/", "2 keys below /config/"}, {"#/keys/config/a.json", "Recent changes"},
		{"#/keys/config/a.json?view=edit", "Valid JSON"}, {"#/keys/config/a.json?view=history", "With previous"},
		{fmt.Sprintf("#/keys/config/?rev=%d", before), "Back to now"}, {"#/keys/config/?new=1", "A folder exists"},
		{"#/live", "Pause"}, {"#/live?show=deleted", "Deleted"}, {"#/cluster", "Events"}, {"#/cluster?add=1", "On the new machine"}, {"#/cluster?remove=m1", "Afterwards"},
		{"#/leases", "Attached keys"}, {"#/access", "Every client"}, {"#/backups", "Newest restorable state"},
		{"#/releases", "/shop/"}, {"#/releases/shop/", "Choose a colour"},
		{"#/usage", "/config/"}, {"#/locks", "/locks/x"}, {"#/services", "no passing instance"}, {"#/services/web", "zone=a"},
		{"#/queues", "Longest wait"}, {"#/queues/mail?state=dead", "1 of 18"}, {"#/queues/mail?state=dead&job=1", "The body is empty."},
	} {
		check(view.address, view.text)
	}

	enableAuth(t, c)
	check("#/overview?signed-out", "The cluster is healthy.")
	p.signIn("root")
	check("#/access?signed-in", "Role root may read and write everything.")
	check("#/keys/config/?signed-in", "2 keys below /config/")
}
