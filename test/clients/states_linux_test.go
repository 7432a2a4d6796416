//go:build process

package clients

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A followerState is a state in which the follower of a library polls. It shows in the parameters of that poll.
//
// The states applying and unchecked lie between two polls, and testProbes covers the state interrupted.
type followerState struct {
	name    string
	verdict string // the parameter that reports a failure
	checks  bool   // the poll waits only a second, because the health check follows it
}

var (
	starting          = followerState{name: "starting"}
	healthy           = followerState{name: "healthy"}
	healthyCandidate  = followerState{name: "healthy candidate", checks: true}
	unhealthy         = followerState{name: "unhealthy", verdict: "broken", checks: true}
	reverted          = followerState{name: "reverted", verdict: "broken"}
	rejected          = followerState{name: "rejected", verdict: "failed"}
	rejectedCandidate = followerState{name: "rejected candidate", verdict: "failed"}
)

// A transition leads from one poll to the next. The first one that ends in a state is also how the test reaches that state.
//
// The content of the Nth response has the version N, if it is new. So 1 is the base, to which the program returns.
type transition struct {
	from     followerState
	response string // a "change", a "candidate", the "same" content, or an "outage"
	problem  string // the last content is now "rejected" by apply, or "sick"
	to       followerState
	applied  string // the versions that apply accepts meanwhile
	cached   string // the version in the cache afterwards
}

var transitions = []transition{
	{starting, "change", "", healthy, "1", "1"},
	{starting, "outage", "", starting, "", ""},

	{healthy, "change", "", healthy, "2", "2"},
	{healthy, "change", "sick", unhealthy, "2", "1"},
	{healthy, "change", "rejected", rejected, "1", "1"},
	{healthy, "candidate", "", healthyCandidate, "2", "1"},
	{healthy, "candidate", "sick", reverted, "2 1", "1"},
	{healthy, "candidate", "rejected", rejectedCandidate, "1", "1"},
	{healthy, "same", "sick", healthy, "", "1"},

	{healthyCandidate, "same", "", healthyCandidate, "", "1"},
	{healthyCandidate, "same", "sick", reverted, "1", "1"},
	{healthyCandidate, "outage", "sick", reverted, "1", "1"},
	{healthyCandidate, "change", "", healthy, "3", "3"},
	{healthyCandidate, "candidate", "rejected", rejectedCandidate, "1", "1"},

	{unhealthy, "same", "sick", unhealthy, "", "1"},
	{unhealthy, "same", "", healthy, "", "2"},
	{unhealthy, "outage", "", healthy, "", "2"},
	{unhealthy, "candidate", "", healthyCandidate, "3", "1"},
	{unhealthy, "change", "rejected", rejected, "2", "1"},

	{reverted, "same", "", reverted, "", "1"},
	{reverted, "change", "", healthy, "3", "3"},

	{rejected, "same", "rejected", rejected, "1", "1"},
	{rejected, "same", "sick", unhealthy, "2", "1"},
	{rejected, "same", "", healthy, "2", "2"},
	{rejected, "outage", "", rejected, "", "1"},

	{rejectedCandidate, "same", "", rejectedCandidate, "", "1"},
	{rejectedCandidate, "change", "", healthy, "3", "3"},
}

func (c transition) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s: %s %s", c.from.name, c.response, c.problem))
}

// path returns the transitions from the start up to and including c.
func (c transition) path() []transition {
	if c.from == starting {
		return []transition{c}
	}
	earlier := transitions[slices.IndexFunc(transitions, func(other transition) bool { return other.to == c.from })]
	return append(earlier.path(), c)
}

// checkTransitions has a driver of its own, so that its followers end with it.
func (s scripted) checkTransitions() {
	d := s.another(s.url)
	concurrently(s.t, transitions, transition.String, func(t *testing.T, c transition) { scripted{d.in(t), s.handlers}.checkTransition(c) })
}

func (s scripted) checkTransition(c transition) {
	var (
		path     = c.path()
		lastPoll = make(chan *http.Request, 1)

		mu      sync.Mutex
		keys    []string // the idempotency key of each poll, which its repetitions share
		version string   // of the last content
		content string
	)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		key := r.Header.Get("Idempotency-Key")
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
		n := slices.Index(keys, key)
		if n >= len(path) {
			mu.Unlock()
			offer(lastPoll, r)
			<-r.Context().Done()
			return
		}
		defer mu.Unlock()
		step := path[n]
		if step.response == "change" || step.response == "candidate" {
			version = fmt.Sprint(n + 1)
			content = fmt.Sprintf(`{"version":%q,"candidate":%t,"keys":{"value":"%s.%[1]s"}}`, version, step.response == "candidate", s.id)
		}
		s.setProblem(s.id+"."+version, step.problem)
		if step.response == "outage" {
			fail(w, http.StatusServiceUnavailable)
		} else {
			fmt.Fprint(w, content)
		}
	})
	s.send("follow", s.folder(), s.id, "plain", "plain")
	poll := receive(s, "the poll after the transition", lastPoll)

	got := followerState{name: c.to.name, checks: slices.Contains([]string{"1", "1000ms"}, poll.FormValue("wait"))}
	for _, verdict := range []string{"broken", "failed"} {
		if poll.Form.Has(verdict) {
			got.verdict += verdict
		}
	}
	if got != c.to || poll.Form.Has("error") != (c.to.verdict != "") || poll.FormValue("version") != version {
		s.t.Errorf("the poll has %s, want the version %q in the state %+v", poll.URL.RawQuery, version, c.to)
	}
	var applied []string
	for _, step := range path {
		applied = append(applied, strings.Fields(step.applied)...)
	}
	s.requireApplied(applied)
	if c.cached != "" {
		s.awaitCache(s.id + "." + c.cached)
	}
}

// setProblem makes the driver's callbacks fail for a value, or succeed if the problem is empty.
func (s scripted) setProblem(value, problem string) {
	for _, kind := range []string{"rejected", "sick"} {
		name := filepath.Join(s.dir, kind+"-"+value)
		if kind != problem {
			_ = os.Remove(name) // it may not exist
		} else if err := os.WriteFile(name, nil, 0o600); err != nil {
			s.t.Error(err)
		}
	}
}

// requireApplied requires the versions that the driver has accepted so far. The result of a command follows their lines in its output.
func (s scripted) requireApplied(want []string) {
	s.t.Helper()
	s.send("check", s.id)()
	var got []string
	for _, line := range regexp.MustCompile("applied "+s.folder()+` .*\.(\d)\n`).FindAllStringSubmatch(s.child.Output(), -1) {
		got = append(got, line[1])
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("the program has applied the versions %v, want %v", got, want)
	}
}
