//go:build process

package compat

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestV2Random sends the same random requests to kvorum and to etcd 3.4, and
// compares the responses, with indexes relative to the first.
func TestV2Random(t *testing.T) {
	if rewriting() {
		t.Skip("records nothing")
	}
	etcd := process.Options{Binary: etcd34(t), Flags: []string{"--enable-v2"}}
	const requests = 3000
	seed := testenv.Seed(t)
	r := v2Generator{rand.New(rand.NewPCG(seed, 0))}

	var servers []*v2Script
	for _, o := range []process.Options{{}, etcd} {
		s := &v2Script{server: process.Start(t, o)}
		s.awaitVersion(t)
		defer s.hangUp()
		s.base = s.index(t)
		servers = append(servers, s)
	}
	for n := range requests {
		line := r.request(servers[0].index(t) - servers[0].base)
		var responses []string
		for _, s := range servers {
			response, _ := s.request(t, line, true)
			responses = append(responses, s.normalise(response))
		}
		if diff := cmp.Diff(responses[1], responses[0]); diff != "" {
			t.Fatalf("request %d of seed %d, %s\n-etcd +kvorum:\n%s", n, seed, line, diff)
		}
	}
}

// v2Generator generates random requests that often affect the same keys.
type v2Generator struct{ *rand.Rand }

func (r v2Generator) of(words ...string) string { return words[r.IntN(len(words))] }

// path returns no hidden nodes: etcd returns their events from its history, but
// not when they happen.
func (r v2Generator) path() string {
	return r.of("/a", "/a", "/b", "/a/b", "/a/b", "/a/c", "/a/b/c", "/a-b", "/a/b/c/d/e", "/")
}

// request returns a line for v2Script. passed is the index relative to its base.
func (r v2Generator) request(passed int64) string {
	index := fmt.Sprintf("<i+%d>", max(0, passed-r.Int64N(6)))
	compare := r.of("prevValue=x", "prevValue=y", "prevIndex="+index, "prevValue=x&prevIndex="+index)
	write := r.of("", "value=x", "value=x", "value=y", "value=z&ttl=1000", "ttl=1000", "ttl=1000&refresh=true", "dir=true", "dir=true&ttl=1000", "dir=true&value=x")
	node := "/v2/keys" + r.path()
	switch r.IntN(14) {
	case 0, 1, 2:
		return "PUT " + node + " " + write
	case 3:
		return "PUT " + node + "?prevExist=false " + write
	case 4:
		return "PUT " + node + "?prevExist=true " + write
	case 5, 6:
		return "PUT " + node + "?" + compare + " " + write
	case 7:
		return "POST " + node + " " + write
	case 8, 9:
		return "DELETE " + node + "?" + r.of("", "dir=true", "recursive=true", "dir=true&recursive=true")
	case 10:
		return "DELETE " + node + "?" + compare
	case 11, 12:
		return "GET " + node + "?sorted=true&" + r.of("recursive=false", "recursive=true", "quorum=true")
	}
	if passed == 0 {
		return "GET " + node
	}
	// The last change may be a refresh, which has no event.
	return "GET /v2/keys?wait=true&recursive=true&waitIndex=" + fmt.Sprintf("<i+%d>", 1+r.Int64N(max(1, passed-20)))
}
