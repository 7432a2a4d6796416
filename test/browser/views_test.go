package browser

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/kvorum/kvorum/kvorumtest"
)

func TestSearch_IgnoresCaseAndFollowsDeletions(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/app/a", "Needle one", "/app/b", "NEEDLE two", "/app/c", "hay")
	p := open(t, cluster.Endpoints()[0], "#/keys/app/")
	p.fill("Search in keys", "needle")
	p.sees("2 matches in 3 keys")
	p.do(chromedp.Reload())
	p.sees("2 matches in 3 keys")
	p.click("Folder")
	p.click("Select keys")
	p.await("the first match", "(e => !!e && (e.click(), true))(document.querySelector('.below .box'))")
	p.click("Delete")
	p.click("Cancel")
	p.sees("1 key selected")
	p.click("Delete")
	p.sees("Delete this key?")
	p.click("Delete")
	p.sees("1 match in 2 keys")
	p.seesNo("Needle one")
}

func TestLargeFolder_IsCompletedAndScrollsOnAPhone(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	before := put(t, c, "/big/kept", "1")
	putMany(t, c, "/big/%04d", 1200)
	p := open(t, cluster.Endpoints()[0], "#/overview")
	p.click("Find a key")
	p.fill("A path", "/big/119")
	p.click("/big/1198")
	p.seesNo("Type a path")

	p.do(chromedp.EmulateViewport(390, 844))
	p.address("#/keys/big/")
	p.sees("1,201 keys")
	p.await("a list that scrolls", "(e => e.scrollHeight > 10 * e.clientHeight)(document.querySelector('.column:last-child .list'))")

	p.address(fmt.Sprintf("#/keys/big/?rev=%d", before))
	p.click("Restore this folder")
	p.sees("1,200 keys will change")
	p.cannotClick("Restore")
	p.fill("To confirm", "1200")
	p.click("Restore")
	p.sees("Restored /big/")
}

func TestHistory_SaysWhatWasCompacted(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	first := put(t, c, "/a", "1")
	oldest := put(t, c, "/a", "2")
	put(t, c, "/a", "3")
	if _, err := c.Compact(t.Context(), oldest); err != nil {
		t.Fatal(err)
	}
	p := open(t, cluster.Endpoints()[0], fmt.Sprintf("#/keys/a?view=history&at=%d", oldest))
	p.sees("The previous version was removed by a compaction.")
	p.seesNo("Before it existed")
	p.address(fmt.Sprintf("#/keys/?rev=%d", first))
	p.sees("is no longer kept")
	p.seesNo("Restore")
}

func TestEnv_IsPastedAndExportedAsOfARevision(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	p := open(t, cluster.Endpoints()[0], "#/keys/app/")
	then := put(t, c, "/app/PORT", "1")
	p.click("Folder")
	p.click("Import")
	p.fill("Document", "# pasted\nPORT=2\nURL=http://db")
	p.click("Review")
	p.sees("2 keys will change")
	p.click("Back")
	p.seesNo("2 keys will change")
	p.click("Review")
	p.click("Import")
	p.sees("2 changes written")
	expect(t, c, "/app/URL", "http://db", 1)

	p.address(fmt.Sprintf("#/keys/app/?rev=%d", then))
	p.sees("1 key below /app/")
	eval[any](p, "void (URL.createObjectURL = blob => (blob.text().then(text => (window.saved = text)), location.hash))")
	p.click("Folder")
	p.click("Export")
	p.click(".env")
	p.sees(fmt.Sprintf("app.env --at=%d", then))
	p.click("Download")
	p.await("the file", `/^PORT=['"]?1['"]?$/m.test(window.saved) && !window.saved.includes('URL')`)
}

func TestEdit_OpensALargeValueAndKeepsItsTextAfterABinaryChange(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/large", strings.Repeat(strings.Repeat("x", 999)+"\n", 1100), "/a", "1")
	p := open(t, cluster.Endpoints()[0], "#/keys/large?view=edit")
	p.await("the editor", "document.querySelector('textarea').value.length === 1100000")

	p.address("#/keys/a?view=edit")
	p.await("the editor", "document.querySelector('textarea').value === '1'")
	p.fill("Value", "mine")
	put(t, c, "/a", "\x00\x01")
	p.sees("changed this key while you were editing")
	p.click("Review")
	p.click("Use mine instead")
	p.click("Save")
	p.sees("Saved")
	p.seesNo("Save this?")
	expect(t, c, "/a", "mine", 3)
}

func TestViews_FollowTheAddress(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/cluster")
	p.sees("One member")
	p.address("#/cluster?replace=m1")
	p.sees("Replace m1")
}

func TestServices_DoNotHideAFailingInstance(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/services/web")
	p.sees("No service with this name is registered.")
	p.call("PUT", "services/web/n1?addr=10.0.0.1:80&ttl=600", nil)
	p.call("PUT", "services/web/n2?addr=10.0.0.2:80&ttl=600&failing=timeout", nil)
	p.address("#/overview")
	p.sees("The service web has a failing instance")
	p.sees("kvorum services web --endpoints=" + p.url)
	p.call("PUT", "services/web/n2/drain", nil)
	p.click("Show why")
	p.sees("its check fails: timeout")
}
