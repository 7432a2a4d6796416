//go:build process

package clients

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// cacheDelay is how long follow waits for the cluster. On a busy machine, a correct client may therefore start from its cache.
const cacheDelay = 2 * time.Second

// firstApplied returns the first value that the driver has accepted for its folder.
func (d driver) firstApplied() string {
	d.t.Helper()
	pattern := "applied " + d.folder() + ` (.*)\n`
	d.prints(pattern)
	return regexp.MustCompile(pattern).FindStringSubmatch(d.child.Output())[1]
}

func (d driver) awaitCache(text string) {
	d.t.Helper()
	wait.For(d.t, "the cache to contain "+text, func() bool {
		content, _ := os.ReadFile(d.cacheFile()) // it may not exist yet
		return strings.Contains(string(content), text)
	})
}

// checkStaleCache changes a folder between two runs of a program. The second must start with the change.
func checkStaleCache(d driver) {
	d.setValue("old")
	earlier := d.another(d.url)
	earlier.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	earlier.awaitCache(`"prefix"`)
	earlier.want("ok", "close")
	d.setValue("new")

	began := time.Now()
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	if took := time.Since(began); d.firstApplied() != "new" && took < cacheDelay {
		d.t.Errorf("follow has returned with its cache after %v", took)
	}
	d.prints("applied " + d.folder() + " new")
}

// A start is a call of follow whose cache has the version and value "cached".
type start struct {
	name   string
	prefix string // the field of the cache; "own" stands for the followed folder, and "" for a cache of 0.11.0
	delay  time.Duration
	denied int               // the number of polls that are rejected like a wrong password
	polls  map[string]string // the response for each version: "VERSION VALUE", or "lost". Other polls get none
	want   string            // the first value that the program accepts
}

var starts = []start{
	{name: "a changed folder", prefix: "own", polls: map[string]string{"": "1 new", "cached": "1 new"}, want: "new"},
	{name: "a held poll", prefix: "own", delay: 3 * time.Second, polls: map[string]string{"": "1 new", "cached": "1 new"}, want: "new"},
	{name: "an unchanged folder", prefix: "own", polls: map[string]string{"": "1 cached"}, want: "cached"},
	{name: "a frozen server", prefix: "own", want: "cached"},
	{name: "a rejected login", prefix: "own", denied: 1, polls: map[string]string{"": "1 new", "cached": "1 new"}, want: "cached"},
	{name: "a lost store", prefix: "own", polls: map[string]string{"": "1 default", "cached": "lost"}, want: "cached"},
	{name: "rejected keys", prefix: "own", polls: map[string]string{"": "1 rejected", "cached": "1 rejected"}, want: "cached"},
	{
		name: "a rejected candidate", prefix: "own", want: "new",
		polls: map[string]string{"": "candidate rejected", "cached": "candidate rejected", "candidate": "1 new"},
	},
	{name: "another folder", prefix: "/other/", denied: 1, polls: map[string]string{"": "1 new"}, want: "new"},
	{name: "an older cache", denied: 1, polls: map[string]string{"": "1 new", "cached": "1 new"}, want: "cached"},
}

func (s scripted) checkStarts() {
	concurrently(s.t, starts, func(c start) string { return c.name }, func(t *testing.T, c start) { scripted{s.in(t), s.handlers}.checkStart(c) })
}

func (s scripted) checkStart(c start) {
	const content = `{%s"version":%q,"candidate":%t,"keys":{"value":%q}}`
	field := ""
	if c.prefix != "" {
		field = fmt.Sprintf(`"prefix":%q,`, strings.Replace(c.prefix, "own", s.folder(), 1))
	}
	cluster.Must(s.t, os.WriteFile(s.cacheFile(), fmt.Appendf(nil, content, field, "cached", false, "cached"), 0o600))

	var polls, firstPoll atomic.Int64
	began := time.Now()
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" && c.polls != nil {
			fail(w, http.StatusNotFound)
			return
		}
		n := polls.Add(1)
		if n == 1 {
			firstPoll.Store(int64(time.Since(began)))
			time.Sleep(c.delay)
		}
		switch version, value, _ := strings.Cut(c.polls[r.FormValue("version")], " "); {
		case n <= int64(c.denied):
			fail(w, http.StatusUnauthorized)
		case version == "":
			<-r.Context().Done()
		case version == "lost":
			time.Sleep(100 * time.Millisecond) // the client polls again at once
			fail(w, http.StatusConflict)
		default:
			fmt.Fprintf(w, content, "", version, version == "candidate", value)
		}
	})
	s.want("ok", "follow", s.folder(), s.id, "plain", "plain")
	took := time.Since(began)

	wasSlow := c.prefix != "/other/" && cmp.Or(time.Duration(firstPoll.Load()), took) >= cacheDelay
	if got := s.firstApplied(); got != c.want && (got != "cached" || !wasSlow) {
		s.t.Errorf("the program has started with %q, want %q", got, c.want)
	}
	if c.polls == nil && took < cacheDelay {
		s.t.Errorf("follow has waited only %v for the server", took)
	}
	if c.polls[""] == "1 new" { // the rewritten cache names its folder
		s.awaitCache(`"new"`)
		s.awaitCache(`"` + s.folder() + `"`)
	}
}
