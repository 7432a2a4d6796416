package browser

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/kvorum/kvorum/internal/testenv"
)

// testTimeout limits steps that take less than a second on an idle machine.
const testTimeout = time.Minute

// browser starts one Chromium for all tests. Each test has its own cookies.
var browser = sync.OnceValues(func() (context.Context, error) {
	found := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome", "google-chrome-stable"} {
		if path, err := exec.LookPath(name); err == nil {
			found = path
			break
		}
	}
	if found == "" {
		return nil, fmt.Errorf("no Chromium is installed: apt-get install chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(found), chromedp.WindowSize(1440, 900),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-background-networking", true),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-sync", true),
		// Despite those flags, the browser looks up its vendor's hosts when it starts.
		chromedp.Flag("host-resolver-rules", "MAP page.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost"),
		// For each window, the browser would render its own address bar and start a spare process. This flag overrides
		// chromedp's default, so it repeats Translate and BlinkGenPropertyTrees.
		chromedp.Flag("disable-features", "Translate,BlinkGenPropertyTrees,"+
			"WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI,SpareRendererForSitePerProcess"))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}
	// The allocator ends the browser together with this process.
	ctx, _ := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, _ = chromedp.NewContext(ctx)
	return ctx, chromedp.Do(ctx)
})

func TestMain(m *testing.M) {
	code := m.Run()
	if ctx, err := browser(); err == nil {
		_ = chromedp.Cancel(ctx)
	}
	os.Exit(code)
}

// page is a tab. Its methods wait until they can do what they are for, and fail the test if that
// takes too long.
type page struct {
	t   *testing.T
	ctx context.Context
	url string // of the member

	mu       sync.Mutex
	problems []string // exceptions, and messages of the browser such as violations of the policy
}

// open opens the console of a member, for example with "#/keys/".
func open(t *testing.T, member, address string) *page {
	t.Helper()
	parent, err := browser()
	if err != nil {
		testenv.Missing(t, "%v", err)
	}
	ctx, cancel := chromedp.NewContext(parent, chromedp.WithNewBrowserContext())
	t.Cleanup(cancel)
	p := &page{t: t, ctx: ctx, url: member}
	if err := chromedp.Listen(ctx, p.listen); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, problem := range p.takeProblems() {
			t.Error("the browser reports: " + problem)
		}
	})
	p.do(chromedp.EmulateViewport(1440, 900))
	p.do(chromedp.Navigate(member + "/ui/" + address))
	return p
}

func (p *page) listen(event any) {
	problem := ""
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		problem = e.ExceptionDetails.Text
		if e.ExceptionDetails.Exception != nil {
			problem += " " + e.ExceptionDetails.Exception.Description
		}
	case *log.EventEntryAdded:
		if strings.Contains(e.Entry.Text, "Content Security Policy") {
			problem = e.Entry.Text
		}
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.ConsoleAPICalledTypeError {
			for _, a := range e.Args {
				problem += a.Description + string(a.Value)
			}
		}
	}
	if problem != "" {
		p.mu.Lock()
		p.problems = append(p.problems, problem)
		p.mu.Unlock()
	}
}

// takeProblems returns the problems since its last call.
func (p *page) takeProblems() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	problems := p.problems
	p.problems = nil
	return problems
}

func (p *page) do(action chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	if err := chromedp.Do(p.ctx, action); err != nil {
		p.t.Fatal(err)
	}
}

func tryEval[T any](p *page, expression string) (T, error) {
	return chromedp.Run(p.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// eval returns the value of a JavaScript expression.
func eval[T any](p *page, expression string) T {
	p.t.Helper()
	value, err := tryEval[T](p, expression)
	if err != nil {
		p.t.Fatalf("%s: %v", expression, err)
	}
	return value
}

// await waits until a JavaScript expression is true. It may fail meanwhile, since the page may
// just be loaded.
func (p *page) await(what, expression string) {
	p.t.Helper()
	for end := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
		is, err := tryEval[bool](p, expression)
		if is && err == nil {
			return
		}
		p.mu.Lock()
		failed := len(p.problems) > 0
		p.mu.Unlock()
		if failed {
			p.t.Fatalf("the page has failed before %s", what)
		}
		if time.Now().After(end) {
			shown, _ := tryEval[string](p, "document.body.innerText")
			p.t.Fatalf("waited %v for %s: %v. The page shows:\n%s", testTimeout, what, err, shown)
		}
	}
}

// sees waits until the page shows a text.
func (p *page) sees(text string) {
	p.t.Helper()
	p.await(fmt.Sprintf("%q", text), fmt.Sprintf("document.body.innerText.replace(/\\s+/g, ' ').includes(%s)", quote(text)))
}

// seesNo waits until the page does not show a text.
func (p *page) seesNo(text string) {
	p.t.Helper()
	p.await(fmt.Sprintf("no %q", text), fmt.Sprintf("!document.body.innerText.replace(/\\s+/g, ' ').includes(%s)", quote(text)))
}

// find is a JavaScript function that returns the visible and enabled control that has a text as its
// name, or else the first whose name begins with these words. An open dialog hides the controls behind it.
// While the control with that exact name is disabled, it returns none, so that the caller waits for it.
const find = `((text, kinds) => {
	const root = [...document.querySelectorAll('dialog[open]')].at(-1) ?? document;
	const name = e => e.getAttribute('aria-label') ?? (e.matches('input, textarea, select') ? e.labels?.[0]?.textContent : e.textContent) ?? '';
	const visible = [...root.querySelectorAll(kinds)].filter(e => e.checkVisibility());
	const exact = visible.filter(e => name(e).trim() === text);
	const begins = e => name(e).trim().startsWith(text) && !/^[a-z]{2}/.test(name(e).trim().slice(text.length - 1));
	return (exact.length ? exact : visible.filter(begins)).find(e => !e.disabled);
})`

const controls = "button, a, [role=option], input[type=checkbox]"

// click clicks a button or link by its name.
func (p *page) click(name string) {
	p.t.Helper()
	p.await(fmt.Sprintf("the button or link %q", name), fmt.Sprintf("(e => !!e && (e.click(), true))(%s(%s, %q))", find, quote(name), controls))
}

// fill replaces the text of a field, as if it was typed.
func (p *page) fill(name, text string) {
	p.t.Helper()
	p.await(fmt.Sprintf("the field %q", name), fmt.Sprintf(`(e => {
		e?.focus();
		e?.select();
		return !!e && document.execCommand('insertText', false, %s);
	})(%s(%s, 'input, textarea'))`, quote(text), find, quote(name)))
}

// paste replaces the text of a field at once: Chromium takes minutes to type thousands of lines.
func (p *page) paste(name, text string) {
	p.t.Helper()
	p.await(fmt.Sprintf("the field %q", name), fmt.Sprintf(`(e => {
		if (!e) return false;
		e.value = %s;
		return e.dispatchEvent(new Event('input', { bubbles: true }));
	})(%s(%s, 'input, textarea'))`, quote(text), find, quote(name)))
}

// theme chooses "light" or "dark" as the theme of the system, and no transitions.
func (p *page) theme(name string) {
	p.t.Helper()
	_, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{
			{Name: "prefers-color-scheme", Value: name}, {Name: "prefers-reduced-motion", Value: "reduce"},
		},
	})
	if err != nil {
		p.t.Fatal(err)
	}
}

// address changes the address behind the "#".
func (p *page) address(hash string) {
	p.t.Helper()
	eval[any](p, "void (location.hash = "+quote(hash)+")")
}

func quote(text string) string {
	encoded, err := json.Marshal(text)
	if err != nil {
		panic(err)
	}
	return strings.ReplaceAll(string(encoded), "\u2028", `\u2028`)
}
