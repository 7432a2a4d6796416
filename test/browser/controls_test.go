package browser

import (
	"context"
	"fmt"
	"os"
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

// A variant is a user, a screen, and an amount of data.
type variant struct {
	user  string
	width int64
	much  bool // lists have more than one page
}

func (v variant) String() string {
	return fmt.Sprintf("%s,%dpx,%s", v.user, v.width, map[bool]string{false: "little", true: "much"}[v.much])
}

// variants returns two variants that together have each value. A campaign also gives each user the opposite ones.
func variants() []variant {
	const wide, narrow = 1440, 390
	all := []variant{{"root", wide, false}, {"kim", narrow, true}, {"root", narrow, true}, {"kim", wide, false}}
	return all[:testenv.ByTier(2, 2, len(all))]
}

// A coverage is the least that the crawler must achieve on a page. It shows that the crawler still finds the controls,
// and gets through the dialogs. The numbers have a margin, since some controls depend on the time or the screen.
type coverage struct {
	controls, dialogs int
	writes            string // the requests that must succeed, as patterns with spaces between them
}

// coverages has the pages of each user.
var coverages = map[string]map[string]coverage{
	"root": {
		"overview": {15, 2, ""},
		"keys":     {120, 16, "kv/txn releases/edit"},
		"releases": {24, 5, "releases/rollback releases/stages releases/approve releases/abort"},
		"live":     {9, 1, "kv/txn"},
		"leases":   {3, 1, "DELETE.*/leases/"},
		"services": {9, 1, "PUT.*/drain DELETE.*/drain"},
		"machines": {3, 1, "kv/txn"},
		"locks":    {3, 1, "DELETE.*/leases/"},
		"queues":   {18, 6, "DELETE.*/jobs/ retry$ retry/ dead$ dead/"},
		"cluster":  {4, 2, ""},
		"usage":    {1, 0, ""},
		"access":   {24, 6, "user/add user/changepw user/delete role/add role/grant role/delete"},
		"backups":  {7, 2, "backups$ verify$"},
	},
	"kim": {
		"overview": {15, 2, ""},
		"keys":     {120, 16, "kv/txn"},
		"releases": {4, 1, ""},
		"live":     {5, 0, ""},
		"leases":   {3, 1, "DELETE.*/leases/"},
		"services": {9, 1, "PUT.*/drain DELETE.*/drain"},
		"machines": {3, 1, "kv/txn"},
		"locks":    {3, 1, "DELETE.*/leases/"},
		"queues":   {18, 6, "DELETE.*/jobs/ retry$ retry/ dead$ dead/"},
		"access":   {2, 0, ""},
	},
}

func (want coverage) check(t *testing.T, reports []crawlerReport) {
	t.Helper()
	var writes []string
	dialogs := map[string]bool{}
	for _, report := range reports {
		writes = append(writes, report.Writes...)
		dialogs[report.Dialog] = true
	}
	delete(dialogs, "")
	t.Logf("operated %d controls, and opened %d dialogs", len(reports), len(dialogs))
	if len(reports) < want.controls || len(dialogs) < want.dialogs {
		t.Errorf("want at least %d controls and %d dialogs", want.controls, want.dialogs)
	}
	for pattern := range strings.FieldsSeq(want.writes) {
		if !slices.ContainsFunc(writes, regexp.MustCompile(pattern).MatchString) {
			t.Errorf("no control has sent a request that matches %q", pattern)
		}
	}
}

// TestControls_AllWork operates one control of each kind on each page. No page may report an error, no refresh may change
// what was typed or chosen, and the API must not deny what an enabled control requests. The flag -v lists the controls.
func TestControls_AllWork(t *testing.T) {
	for _, v := range variants() {
		t.Run(v.String(), func(t *testing.T) {
			testenv.Parallel(t)
			s := newSample(t, v)
			p := openWithCrawler(t, s.url, v.width)
			p.signIn(v.user)

			pages := eval[[]string](p, `[...document.querySelectorAll('[aria-label=Pages] a')].map(a => /\w+/.exec(a.hash)[0])`)
			for name := range coverages[v.user] {
				if !slices.Contains(pages, name) {
					t.Errorf("the navigation has no page %s", name)
				}
			}
			for _, name := range pages {
				t.Run(name, func(pageTest *testing.T) {
					p.t = pageTest
					defer func() { p.t = t }()
					var reports []crawlerReport
					for _, view := range s.views(name) {
						reports = append(reports, p.crawl(view, func() { s.restore(name) })...)
					}
					coverages[v.user][name].check(pageTest, reports)
				})
			}
		})
	}
}

// openWithCrawler opens a console whose timers belong to testdata/clock.js.
func openWithCrawler(t *testing.T, member string, width int64) *page {
	t.Helper()
	p := open(t, member, "")
	for _, name := range []string{"testdata/clock.js", "testdata/crawler.js"} {
		script, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		command(p, protocol.AddScriptToEvaluateOnNewDocument, protocol.AddScriptToEvaluateOnNewDocumentParams{Source: string(script)})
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

	// Most of the processor time would go into drawing frames, and into reporting each request and change to the test.
	window := command(p, cdpbrowser.GetWindowForTarget, cdpbrowser.GetWindowForTargetParams{})
	command(p, cdpbrowser.SetWindowBounds, cdpbrowser.SetWindowBoundsParams{
		WindowID: window.WindowID, Bounds: &cdpbrowser.Bounds{WindowState: cdpbrowser.WindowStateMinimized},
	})
	for _, disable := range []cdp.Command[cdp.Empty, cdp.Empty]{network.Disable, css.Disable, dom.Disable} {
		command(p, disable, cdp.Empty{})
	}
	return p
}

// command sends a command of the DevTools protocol to a tab.
func command[P, R any](p *page, c cdp.Command[P, R], params P) R {
	p.t.Helper()
	result, err := chromedp.Call(p.ctx, c, params)
	if err != nil {
		p.t.Fatal(err)
	}
	return result
}

// crawlerReport is the type Report of testdata/crawler.js.
type crawlerReport struct {
	Control  string   `json:"control"`
	Dialog   string   `json:"dialog"`
	Vanished bool     `json:"vanished"`
	Stale    bool     `json:"stale"`
	Writes   []string `json:"writes"`
	Faults   []string `json:"faults"`
}

// A view is an address at which the crawler begins. The views of one page and scope share their kinds of controls.
type view struct{ address, scope string }

// crawl operates the controls of a page, and returns their reports. It calls restore at the start, and
// whenever a control has changed the store.
func (p *page) crawl(v view, restore func()) (operated []crawlerReport) {
	p.t.Helper()
	last := v.address
	run := func(call string) crawlerReport {
		p.t.Helper()
		ctx, cancel := context.WithTimeout(p.ctx, 5*testTimeout)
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
			return operated
		}
		last = report.Control
		for _, fault := range append(report.Faults, p.takeProblems()...) {
			p.t.Errorf("%s: %s", last, fault)
		}
		if report.Vanished { // as a finding does, when its cause ends
			p.t.Logf("NOT OPERATED: %s", last)
		} else {
			operated = append(operated, report)
			if testing.Verbose() {
				p.t.Log(last, slices.Compact(slices.Clone(report.Writes)))
			}
		}
		if report.Stale {
			restore()
			run("crawler.resume()")
		}
	}
}
