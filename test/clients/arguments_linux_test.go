//go:build process

package clients

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/queue"
	releases "github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// A call is a command of a driver, and whether its arguments are valid.
type call struct {
	words   []string
	isValid bool
}

// checkValidators compares the local checks of a library with the server's. It closes the client, so that valid calls start nothing.
func checkValidators(d driver) {
	d.want("ok", "close")
	for batch := range slices.Chunk(calls(), 50) {
		var results []func() string
		for _, c := range batch {
			results = append(results, d.send(c.words...))
		}
		for i, c := range batch {
			want := map[bool]string{true: "closed ", false: "invalid "}[c.isValid]
			if got := results[i](); !strings.HasPrefix(got, want) {
				d.t.Errorf("%.100q: got %s, want %s", c.words, got, want)
			}
		}
	}
}

func calls() (all []call) {
	register := func(service, id, addr string, tags ...string) {
		r := services.Registration{Service: service, ID: id, Addr: addr, Tags: tags, Weight: 1, TTL: services.DefaultTTL}
		// Check takes an empty address for an absent one, but the route rejects it.
		all = append(all, call{append([]string{"register", service, id, addr}, tags...), addr != "" && r.Check() == nil})
	}
	follow := func(folder, machine string, tags ...string) {
		r := machines.Report{Machine: machine, Target: folder, Prefixes: []string{folder}, Tags: tags}
		err := cmp.Or(releases.CheckFolder(folder), r.Check())
		all = append(all, call{append([]string{"follow", folder, machine, "plain", "plain"}, tags...), err == nil})
	}
	long := strings.Repeat
	for _, name := range []string{
		"", "a", "7", "a-b", "-a", "a-", "A", "a_b", "_", "a.b", ".a", "a b", " ", "a/b", "a\n", "\t", "\x7f", "\u0085", "\u00a0", "\u2028",
		"\ufeff", "é", "\u212a", "\u0663", "👋", long("a", 63), long("a", 64), long("a", 128), long("a", 129), long("é", 512), long("é", 513),
	} {
		register(name, "a", "a:1")
		register("a", name, "a:1")
		register("a", "a", "a:1", name)
		register("a", "a", name+":1")
		follow("/a/", name)
		follow("/a/", "a", name)
		all = append(all, call{[]string{"work", name, "10", "plain"}, queue.CheckName(name) == nil})
	}
	for _, n := range []int{32, 33, 64, 65} {
		register("a", "a", "a:1", slices.Repeat([]string{"a"}, n)...)
		follow("/a/", "a", slices.Repeat([]string{"a"}, n)...)
	}
	for _, folder := range []string{
		"", "/", "a/", "/a", "//", "/é b/", "/kvorum/", "/kvorum/a/", "/kvorum/releases/", "/kvorum/releases/a/", "/a/.release/",
		"/a/.release/b/", ".release/", "/a.release/",
	} {
		follow(folder, "a")
	}
	for _, addr := range addresses() {
		register("a", "a", addr)
	}
	// The routes also accept a TTL of 1 s, which leaves no time to stop the work.
	for ttl, isValid := range map[string]bool{"2": true, "86400": true, "0": false, "1": false, "2.5": false, "86401": false} {
		all = append(all, call{[]string{"work", "a", ttl, "plain"}, isValid}, call{[]string{"lock", "a", ttl, "", "plain"}, isValid})
	}
	for wait, isValid := range map[string]bool{"0": true, "0.5": true, "1000000": true, "-1": false} {
		all = append(all, call{[]string{"lock", "a", "10", wait, "plain"}, isValid})
	}
	return all
}

// addresses returns the edge cases, and a random change of each.
func addresses() []string {
	edges := strings.Fields(`a a: :1 a:0 a:65535 a:65536 a:0000080 a:+1 a:http a:1:2 a.:1 a..:1 a..b:1 .:1 a.1:1 1.a:1 1_:1 [a]:1 []:1 [a:1
		10.0.0.1:1 [10.0.0.1]:1 10.0.0.1.:1 10.0.0.01:1 10.0.0.256:1 10.0.1:1 0.0.0.0:1 0.0.0.1:1 ::1:1 [::1]:1 [::]:1 [0:0:0:0:0:0:0:0]:1
		[::ffff:0.0.0.0]:1 [::FFFF:0:0]:1 [::ffff:0]:1 [::0.0.0.0]:1 [::ffff:1.2.3.4]:1 [::ffff:1.2.3.04]:1 [fe80::1%eth0]:1 [1:2:3:4:5:6:7:8]:1
		[1:2:3:4:5:6:7::]:1 [1:2:3:4:5:6:7::8]:1 [1:2:3:4:5:6:1.2.3.4]:1 [1::2::3]:1 [::00001]:1 [::g]:1 a:99999999999999999999`)
	edges = append(edges, "", "a:1\n", "a:\u0663", strings.Repeat("a.", 126)+"a:1", strings.Repeat("a.", 127)+":1")
	const alphabet = "01af:.[]%-_"
	all, random := slices.Clone(edges), rand.New(rand.NewPCG(1, 1))
	for _, addr := range edges[:len(edges)-5] {
		for range 2 {
			at := random.IntN(len(addr))
			all = append(all, addr[:at]+string(alphabet[random.IntN(len(alphabet))])+addr[at+random.IntN(2):])
		}
	}
	return all
}
