//go:build process

package world

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/system/simhook"
)

// A tally counts what has happened in a run, or in all runs of a campaign.
type tally struct {
	mu     sync.Mutex
	counts map[string]int64
}

// The prefixes of the names in a tally.
const (
	scheduled = "scheduled: " // steps, by action
	effective = "effective: " // those that have taken effect
	succeeded = "succeeded: " // see action.evidence
	lowered   = "lowered: "   // runs, by limit
	reached   = "reached: "   // uses of the path beyond a limit
	checked   = "checked: "
	excused   = "excused: " // checks that were skipped or relaxed; see world.exempts
)

const (
	passedRuns    = "runs that passed"
	simulatedTime = "simulated seconds"
	cpuTime       = "milliseconds of CPU time"
)

// tallyMark begins the lines in which a run passes its tally to the test.
const tallyMark = "tally:"

var tallyLine = regexp.MustCompile(`(?m)^` + tallyMark + ` (\d+) (.*)$`)

func (t *tally) add(name string, n int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[string]int64{}
	}
	t.counts[name] += n
}

func (t *tally) get(name string) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts[name]
}

func (t *tally) names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.counts))
}

func (w *world) printTally() {
	t := &w.tally
	t.add(passedRuns, 1)
	t.add(simulatedTime, int64(w.now().Seconds()))
	w.tallyHistory()
	w.tallyJobs()
	for _, limit := range simhook.Limits {
		t.add(lowered+limit.Name, int64(min(1, w.Limits[limit.Name])))
		t.add(reached+limit.Name, limit.Reached())
	}
	for _, name := range t.names() {
		fmt.Println(tallyMark, t.get(name), name)
	}
}

func (w *world) tallyHistory() {
	w.tally.add(checked+"jobs", int64(len(w.jobs.where(func(*job) bool { return true }))))
	for name, n := range w.history.counts() {
		w.tally.add(checked+name, int64(n))
	}
}

// addPrinted adds the tally in the output of a run.
func (t *tally) addPrinted(output string) {
	for _, match := range tallyLine.FindAllStringSubmatch(output, -1) {
		t.add(match[2], atoi(match[1]))
	}
}

func (t *tally) report() string {
	var text strings.Builder
	for _, name := range t.names() {
		kind, subject, _ := strings.Cut(name, ": ")
		switch n := t.get(name); kind + ": " {
		case scheduled:
			fmt.Fprintf(&text, "%8d of %d steps took effect: %s\n", t.get(effective+subject), n, subject)
		case reached:
			fmt.Fprintf(&text, "%8d times beyond the limit %s, lowered in %d runs\n", n, subject, t.get(lowered+subject))
		case effective, succeeded, lowered:
		default:
			fmt.Fprintf(&text, "%8d %s\n", n, name)
		}
	}
	return text.String()
}

// A campaign is too short to blame an action with fewer steps, or to expect all actions and limits with fewer runs.
const enoughSteps, enoughRuns = 20, 500

// missing returns the actions and limits that should have taken effect, but never did. usesAll says that the generator
// could choose among all actions.
func (t *tally) missing(usesAll bool) (names []string) {
	expectsAll := usesAll && t.get(passedRuns) >= enoughRuns
	for _, a := range actions {
		if t.get(effective+a.name) == 0 && (t.get(scheduled+a.name) >= enoughSteps || expectsAll && !a.manual) {
			names = append(names, a.name)
		}
	}
	for _, limit := range simhook.Limits {
		if expectsAll && t.get(reached+limit.Name) == 0 {
			names = append(names, limit.Name)
		}
	}
	return names
}

func TestTally_FindsWhatNeverTookEffect(t *testing.T) {
	var total tally
	for range enoughSteps {
		total.addPrinted("tally: 1 scheduled: abort\ntally: 1 scheduled: kill\ntally: 1 effective: kill\n")
	}
	if got := total.missing(true); !slices.Equal(got, []string{"abort"}) {
		t.Errorf("a short campaign misses %v", got)
	}
	total.add(passedRuns, enoughRuns)
	if got := total.missing(true); slices.Contains(got, "kill") || !slices.Contains(got, "freeze") || !slices.Contains(got, simhook.ViewPage.Name) {
		t.Errorf("a long campaign misses %v", got)
	}
}
