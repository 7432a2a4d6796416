package browser

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/kvorumtest"
)

// typeStages enters stages as text.
func (p *page) typeStages(text string) {
	p.t.Helper()
	p.await("the options of the stages", "(e => !!e && (e.open = true))(document.querySelector('.stage-actions details'))")
	p.fill("Stages as text", text)
}

// pick selects an option of a list by its text.
func (p *page) pick(name, option string) {
	p.t.Helper()
	p.await(fmt.Sprintf("%q in %q", option, name), fmt.Sprintf(`(e => {
		e.value = [...e.options].find(o => o.text === %s).value;
		return e.dispatchEvent(new Event('change', { bubbles: true }));
	})(%s(%s, 'select'))`, quote(option), find, quote(name)))
}

// seesCourse waits for the last picture of a rollout. It has the form "STATE:MACHINE,MACHINE/STATE …", with a word for each box.
func (p *page) seesCourse(want string) {
	p.t.Helper()
	p.await("the picture "+want, `[...[...document.querySelectorAll('.course')].at(-1).children].map(stage =>
		(stage.classList[1] ?? '') + ':' + [...stage.querySelectorAll('li')].map(m =>
			m.innerText.split(/\s/)[0] + (m.className && '/' + m.className))).join(' ') === `+quote(want))
	if found := eval[[]string](p, overflowing); len(found) > 0 {
		p.t.Errorf("too wide: %q", found)
	}
}

func TestStages_OfAFolderApplyToEachChangeAndArePictured(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	mustRelease(t, c, "colour", "Choose a colour")
	put(t, c, "/shop/old", "1")
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, name := range []string{"web1", "web2", "web3", "web4"} {
		apply := func(_ context.Context, content release.Content) error {
			if name == "web2" && string(content.Keys["colour"]) == "mauve" {
				return errors.New("unknown colour")
			}
			return nil
		}
		running.Go(func() {
			_ = subscriber.Follow(t.Context(), shopOf(c).Folder, release.Machine{Name: name}, subscriber.Handler{Apply: apply})
		})
	}
	p := open(t, cluster.Endpoints()[0], "#/machines")
	p.sees("4 of 4 configurations current.")
	p.do(chromedp.EmulateViewport(390, 844))
	p.address("#/releases/shop/")
	p.click("Set stages")
	p.seesCourse(":web1 :web2,web3,web4 :")
	p.click("Add a stage")
	p.fill("Percent of machines in stage 2", "50")
	p.pick("Observation of stage 2", "Continue at once")
	p.click("Remove stage 3")
	p.seesCourse(":web1 :web2 :web3,web4")
	p.click("Save stages")
	p.sees("Each change goes to 1 machine until approved, then 50 % of the machines without a wait.")

	importMauve := func(keys string) {
		p.address("#/keys/shop/")
		p.sees(keys)
		p.click("Folder")
		p.click("Import")
		p.fill("Document", "colour: mauve\nsize: 1")
		p.click("Review")
		p.fill("Message", "Try mauve")
	}
	importMauve("2 keys")
	p.seesCourse(":web1 :web2 :web3,web4")
	p.click("Import")
	p.seesCourse("active:web1/passed :web2 :web3,web4")
	p.click("Approve")
	p.click("Approve stage")
	p.seesCourse("passed:web1/passed failed:web2/failed skipped:")

	p.do(chromedp.EmulateViewport(1440, 900))
	p.address("#/keys/shop/old")
	p.sees("Copy as")
	p.click("More")
	p.click("Delete")
	p.fill("Message", "Clean up")
	p.pick("Observation of stage 1", "Continue at once")
	p.click("Delete")
	p.sees("Release 4 is current.")
	p.click("Stages of release 4")
	p.seesCourse("passed:web1/passed passed:web2/passed passed:")
	p.click("Close")

	importMauve("1 key")
	p.click("Use no stages")
	p.sees("These changes have failed in the rollout of release 3 of /shop/: web2: unknown colour")
	p.cannotClick("Import")
	p.click("Write them to all machines at once")
	p.click("Import")
	p.sees("Saved as release 5")
	p.address("#/releases/shop/")
	p.sees("Failing on 1 machine.")
	p.sees("It repeats the changes of the failed release 3")

	p.address("#/keys/shop/size")
	p.sees("Copy as")
	p.click("More")
	p.click("Move")
	p.fill("New name", "/elsewhere/size")
	p.click("Review")
	p.sees("Bypass the stages of /shop/")
	p.cannotClick("Move")
	p.click("Bypass the stages")
	p.click("Move")
	p.sees("Moved 1 key.")

	p.address("#/releases/shop/")
	p.click("Change stages")
	p.click("Use no stages")
	p.click("Remove stages")
	p.sees("None. A change reaches all machines at once")
	if r, err := c.Get(t.Context(), "/shop/", clientv3.WithPrefix()); err != nil || len(r.Kvs) != 1 {
		t.Errorf("the folder has %v: %v", r, err)
	}
}
