package browser

import (
	"testing"

	cdppage "github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/kvorum/kvorum/kvorumtest"
)

func TestNavigation_FollowsALinkAsSoonAsItIsShown(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/overview")
	_, err := chromedp.Call(p.ctx, cdppage.AddScriptToEvaluateOnNewDocument, cdppage.AddScriptToEvaluateOnNewDocumentParams{Source: `
		// Animation frames arrive late on a busy machine.
		requestAnimationFrame = callback => setTimeout(callback, 1000);
		cancelAnimationFrame = clearTimeout;
		new MutationObserver((_, observer) => {
			const link = document.querySelector('a[href="#/locks"]');
			if (link) {
				observer.disconnect();
				link.click();
			}
		}).observe(document, { childList: true, subtree: true });`})
	if err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Reload())
	p.sees("No lock is held.")
}
