package browser

import (
	"fmt"
	"slices"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/kvorum/kvorum/kvorumtest"
)

func TestOverview_ListsOnlyConfigurationChanges(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/config/old", "1")
	if _, err := c.Delete(t.Context(), "/config/old"); err != nil {
		t.Fatal(err)
	}
	p := open(t, cluster.Endpoints()[0], "#/overview")
	p.sees("/config/old")

	// More internal changes than the page requests.
	for i := range 10 {
		p.call("POST", fmt.Sprintf("queues/mail-%c", 'a'+i), nil)
	}
	p.call("PUT", "services/web/n1?addr=10.0.0.1:80&ttl=600", nil)
	p.call("DELETE", "services/web/n1", nil)
	var lock struct{ ID string }
	p.call("POST", "locks/backup?ttl=600", &lock)
	p.call("DELETE", "locks/backup/"+lock.ID, nil)
	put(t, c, "/config/new", "1")

	p.sees("/config/new")
	got := eval[[]string](p, "[...document.querySelectorAll('.rare code')].map(e => e.textContent)")
	if want := []string{"/config/new", "/config/old", "/config/old"}; !slices.Equal(got, want) {
		t.Errorf("the page lists %q, want %q", got, want)
	}
	var internal struct{ Changes []any }
	if p.call("GET", "rare?prefix=/kvorum/queues/", &internal); len(internal.Changes) == 0 {
		t.Error("the API omits internal keys although the prefix selects them")
	}
}

// crowdedCharts replaces the responses for the charts: every curve has a recent peak,
// and the leader changes every minute.
const crowdedCharts = `{
	const fetch = window.fetch;
	const curve = Array.from({ length: 900 }, (_, i) => (i === 860 ? 4000 : 200));
	window.fetch = async (url, options) => {
		if (url.includes('/samples')) return Response.json({
			end: new Date(), writes: curve, reads: curve, events: curve, sync_ms: curve, write_p50_ms: curve, write_p99_ms: curve,
		});
		if (url.endsWith('/events')) return Response.json({ events: Array.from({ length: 15 }, (_, i) => (
			{ time: new Date(Date.now() - i * 60000), kind: 'leader', title: 'frankfurt-' + i + ' is the leader', text: '' }
		)) });
		return fetch(url, options);
	};
}; void 0`

// labelsAreApart is true if the visible labels of the charts are within the charts and do not overlap.
const labelsAreApart = `(() => {
	const chart = document.querySelector('.strips').getBoundingClientRect();
	const boxes = [...document.querySelectorAll('.axis span, .axis em, .plot small')]
		.filter(e => e.checkVisibility({ visibilityProperty: true }))
		.map(e => { const text = new Range(); text.selectNodeContents(e); return text.getBoundingClientRect(); });
	const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
	return boxes.every((a, i) => a.right <= chart.right + 1 && !boxes.slice(0, i).some(b => overlap(a, b)));
})()`

// sparseCharts replaces the samples: there is a write in one second of twenty, and one of them is far slower.
const sparseCharts = `{
	const fetch = window.fetch;
	const rate = Array.from({ length: 900 }, (_, i) => (i === 500 ? 243 : i % 20 ? 0 : 100));
	const latency = rate.map(n => n || null);
	window.fetch = async (url, options) => !url.includes('/samples') ? fetch(url, options) : Response.json({
		end: new Date(), writes: rate, reads: rate, events: rate, sync_ms: latency, write_p50_ms: latency, write_p99_ms: latency,
	});
}; void 0`

func TestOverview_ChartsAreWholeAndContainTheirPeaks(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues")
	p.sees("There are no queues.")
	eval[any](p, sparseCharts)
	p.address("#/overview")
	p.sees("peak 243/s 300/s")
	p.sees("peak 243 ms 300 ms")
	p.await("one piece for each curve, below the top of its plot", `[...document.querySelectorAll('.plot .main')]
		.filter(curve => curve.getAttribute('d').split('M').length === 2 && curve.getBBox().y > 1).length === 5`)
}

func TestOverview_ChartsOfANewMemberFillTheirWidth(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/a", "1")
	p := open(t, cluster.Endpoints()[0], "#/overview")
	for _, width := range []int64{1440, 390} {
		p.do(chromedp.EmulateViewport(width, 900))
		p.await("the new width", fmt.Sprintf("innerWidth === %d", width))
		p.await("a curve across the plot", "document.querySelector('.plot .main').getBBox().width === 900")
		p.await(fmt.Sprintf("separate labels at %d pixels", width), labelsAreApart)
	}
	p.seesNo("15 min ago")
}

func TestOverview_ShowsTheNewestRestorableState(t *testing.T) {
	cluster := kvorumtest.Start(t, 1, "--backup-to="+t.TempDir(), "--backup-changes-interval=1s")
	p := open(t, cluster.Endpoints()[0], "#/overview")
	put(t, cluster.Client(), "/a", "1")
	p.sees("Last full backup")
	p.await("a state that is newer than the full backup", `fetch('/api/v1/cluster').then(r => r.json()).then(({ backup }) =>
		Date.parse(document.querySelectorAll('.facts dd')[2].querySelector('time').dateTime) > Date.parse(backup.last) + 1500)`)
	p.address("#/backups")
	p.sees("Newest restorable state:")
	p.click("Restore the newest state")
	p.sees("kvorum restore /")
	p.seesNo("--revision")
	p.sees("kvorum rejoin --join")
	p.click("A copy to inspect")
	p.sees("--backup-to= ")
}

func TestOverview_ChartLabelsDoNotOverlap(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues")
	p.sees("There are no queues.")
	eval[any](p, crowdedCharts)
	p.address("#/overview")
	for _, width := range []int64{1440, 390, 320} {
		p.do(chromedp.EmulateViewport(width, 900))
		p.await("the new width", fmt.Sprintf("innerWidth === %d", width))
		p.sees("is the leader")
		p.sees("4000 ms")
		p.await(fmt.Sprintf("separate labels at %d pixels", width), labelsAreApart)
	}

	// The selected time is wider than its column.
	eval[bool](p, "document.querySelector('.strips').dispatchEvent(new KeyboardEvent('keydown', { key: 'ArrowLeft' }))")
	p.sees("10 s ago")
	p.await("separate labels beside the selected time", labelsAreApart)
}
