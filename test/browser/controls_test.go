package browser

import (
	"context"
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/css"
	"github.com/chromedp/cdproto/dom"
	"github.com/chromedp/cdproto/network"
	protocol "github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/kvorum/kvorum/internal/testenv"
)

var (
	//go:embed testdata/clock.js
	clockScript string
	//go:embed testdata/crawler.js
	crawlerScript string
)

// A variant is a user, a screen, and an amount of data.
type variant struct {
	user  string
	width int64
	much  bool
}

func (v variant) String() string {
	return fmt.Sprintf("%s,%dpx,%s", v.user, v.width, map[bool]string{false: "little", true: "much"}[v.much])
}

// variants returns all variants in a campaign, and otherwise two that together have each value.
func variants() []variant {
	if !testenv.InCampaign() {
		return []variant{{"root", 1440, false}, {"kim", 390, true}}
	}
	var all []variant
	for _, user := range []string{"root", "kim"} {
		for _, width := range []int64{1440, 390} {
			all = append(all, variant{user, width, false}, variant{user, width, true})
		}
	}
	return all
}

// expectedWrites are patterns of requests that must succeed for a user. They show that the crawler still gets through
// the dialogs.
var expectedWrites = map[string][]string{
	"kim": {"kv/txn", "PUT .*/drain", "DELETE .*/drain", "DELETE .*/leases/", "queues/mail/retry"},
	"root": {
		"kv/txn", "PUT .*/drain", "DELETE .*/drain", "DELETE .*/leases/", "queues/mail/retry", "releases/edit", "releases/rollback",
		"releases/stages", "releases/approve", "releases/abort", "user/add", "user/delete", "role/grant", "role/delete", "backups$",
	},
}

// TestControls_AllWork operates one control of each kind on each page. No page may report an error, no refresh may change
// what was typed or chosen, and the API must not deny what an enabled control requests. The flag -v lists the controls.
func TestControls_AllWork(t *testing.T) {
	for _, v := range variants() {
		t.Run(v.String(), func(t *testing.T) {
			testenv.Parallel(t)
			s := newSample(t, v.much)
			p := openWithCrawler(t, s.url, v.width)
			p.signIn(v.user)

			pages := eval[[]string](p, "[...document.querySelectorAll('[aria-label=Pages] a')].map(a => a.hash)")
			views := s.keyViews(v.user)
			for _, address := range pages {
				views = append(views, view{address: address})
			}
			var writes []string
			for _, view := range views {
				writes = append(writes, p.crawl(view, func() { s.restore(view.address) })...)
			}
			for _, pattern := range expectedWrites[v.user] {
				if !slices.ContainsFunc(writes, regexp.MustCompile(pattern).MatchString) {
					t.Errorf("no control has sent a request that matches %q", pattern)
				}
			}
		})
	}
}

// openWithCrawler opens a console whose timers belong to testdata/clock.js.
func openWithCrawler(t *testing.T, member string, width int64) *page {
	t.Helper()
	p := open(t, member, "")
	script := protocol.AddScriptToEvaluateOnNewDocumentParams{Source: clockScript + crawlerScript}
	if _, err := chromedp.Call(p.ctx, protocol.AddScriptToEvaluateOnNewDocument, script); err != nil {
		t.Fatal(err)
	}
	_, err := chromedp.CallBrowser(p.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{
		Behavior: cdpbrowser.SetDownloadBehaviorBehaviorDeny, BrowserContextID: chromedp.FromContext(p.ctx).BrowserContextID,
	})
	if err != nil {
		t.Fatal(err)
	}
	p.theme("light")
	p.do(chromedp.EmulateViewport(width, 844))
	p.do(chromedp.Reload())

	// The browser would report each request and each change of the page to the test.
	for _, disable := range []cdp.Command[cdp.Empty, cdp.Empty]{network.Disable, css.Disable, dom.Disable} {
		if _, err := chromedp.Call(p.ctx, disable, cdp.Empty{}); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// crawlerReport is the type Report of testdata/crawler.js.
type crawlerReport struct {
	Control  string   `json:"control"`
	Vanished bool     `json:"vanished"`
	Stale    bool     `json:"stale"`
	Writes   []string `json:"writes"`
	Faults   []string `json:"faults"`
}

// A view is an address at which the crawler begins. The views of one page and scope share their kinds of controls.
type view struct{ address, scope string }

// crawl operates the controls of a page, and returns the writes that have succeeded. It calls restore at the start, and
// whenever a control has changed the store.
func (p *page) crawl(v view, restore func()) (writes []string) {
	p.t.Helper()
	last := v.address
	run := func(call string) crawlerReport {
		p.t.Helper()
		ctx, cancel := context.WithTimeout(p.ctx, 2*testTimeout)
		defer cancel()
		report, err := chromedp.Run(ctx, chromedp.Evaluate[crawlerReport](call+".then(r => r ?? {})", chromedp.EvalAwaitPromise))
		if err != nil {
			p.t.Fatalf("%s after %s: %v", call, last, err)
		}
		return report
	}
	restore()
	run(fmt.Sprintf("crawler.begin(%s, %s)", quote(v.address), quote(v.scope)))
	for {
		report := run("crawler.next()")
		if report.Control == "" {
			return writes
		}
		last = report.Control
		writes = append(writes, report.Writes...)
		for _, fault := range append(report.Faults, p.takeProblems()...) {
			p.t.Errorf("%s: %s", last, fault)
		}
		switch {
		case report.Vanished: // as a finding does, when its cause ends
			p.t.Logf("NOT OPERATED: %s", last)
		case testing.Verbose():
			p.t.Log(last, strings.Join(slices.Compact(report.Writes), ", "))
		}
		if report.Stale {
			restore()
			run("crawler.resume()")
		}
	}
}
