package browser

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/kvorumtest"
)

// putMany writes n keys, whose names are a format with their number.
func putMany(t *testing.T, c *clientv3.Client, format string, n int) {
	t.Helper()
	var puts []clientv3.Op
	for i := range n {
		puts = append(puts, clientv3.OpPut(fmt.Sprintf(format, i), "x"))
	}
	for batch := range slices.Chunk(puts, 100) {
		if _, err := c.Txn(t.Context()).Then(batch...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLive_KeepsATypedPrefixAndCountsABurst(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/live")
	p.sees("No changes yet")
	putMany(t, cluster.Client(), "/config/%02d", 40)
	p.sees("24 more changes in this folder")

	p.fill("Prefix", "/")
	for _, letter := range "config/" {
		time.Sleep(300 * time.Millisecond) // the page is drawn again each second
		eval[bool](p, fmt.Sprintf("document.execCommand('insertText', false, '%c')", letter))
	}
	if typed := eval[string](p, "document.activeElement.value"); typed != "/config/" {
		t.Errorf("the field contains %q", typed)
	}
}

func TestDeleted_IsSearchedAndPagedByTheServer(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/a/Needle", "1")
	putMany(t, c, "/b/%03d", 250)
	id := grant(t, c, "/leased")
	for _, err := range []error{
		second(c.Delete(t.Context(), "/a/Needle")), second(c.Delete(t.Context(), "/b/", clientv3.WithPrefix())),
		second(c.Revoke(t.Context(), id)),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	p := open(t, cluster.Endpoints()[0], "#/live?show=deleted")
	p.click("Next page")
	p.sees("201 to 252")
	p.fill("Filter", "leased")
	p.seesNo("/b/")
	p.sees("/leased")
	p.cannotClick("Restore …")
	p.fill("Filter", "needle")
	p.do(chromedp.Reload())
	p.sees("/a/Needle")
	p.click("Restore …")
	p.click("Restore")
	p.sees("No deleted key matches")
	expect(t, c, "/a/Needle", "1", 1)
}
