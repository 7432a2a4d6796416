//go:build process

package clients

import (
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testGuidePrograms runs the programs that the guide to the libraries prints. Each language has its own namespace.
func testGuidePrograms(t *testing.T, in installation) {
	c := cluster.Start(t, cluster.Options{})
	sources := map[string]string{}
	for _, file := range printedFile.FindAllStringSubmatch(read(t, "../../docs/guides/languages.md"), -1) {
		sources[strings.ToLower(file[2])] = strings.ReplaceAll(file[1], "60", "3600") // a minimum hold outlasts any delay
	}
	proxies := map[string]cluster.User{}
	for _, l := range in.languages() {
		proxies[l.name] = c.Admin().ViaProxy(l.name + "/")
	}
	concurrently(t, in.languages(), language.String, func(t *testing.T, l language) {
		u := proxies[l.name].In(t)
		l.runtime = slices.DeleteFunc(l.runtime, func(flag string) bool { return strings.Contains(flag, "trustStore") })
		start := func(name string) *cluster.Command {
			name += map[string]string{"python": ".py", "node": ".mjs", "java": ".java"}[l.name]
			source := strings.ReplaceAll(sources[name], "http://127.0.0.1:23790", u.Endpoints[0])
			return cluster.Launch(t, l.command(string(in), cluster.WriteFile(t, string(in), name, source)))
		}

		start("hello").Ends(0, "blue")
		u.Want("GET queues/mail", "", 200, `"waiting":1`)

		subscriber := start("subscriber")
		subscriber.Prints("tea costs")
		u.Want("PUT kv?key=/prices/tea", "3", 200, "")
		subscriber.Prints("tea costs 3")

		start("nightly")
		u.Await("GET queues/reports", `"total":1,`)
		start("nightly").Ends(0, "another machine runs the job")

		holder := u.Want("POST locks/scheduler?ttl=1h", "", 200, "").Field("id")
		scheduler := start("scheduler")
		u.Await("GET locks/scheduler", `"waiting":1`)
		u.Want("DELETE locks/scheduler/"+holder, "", 204, "")
		u.AwaitMatch("GET queues/ticks", `"total":[1-9]`)
		u.Run("del --prefix scheduler/")
		scheduler.Prints("no longer leading")
		u.Await("GET locks/scheduler", `"token":`)
	})
}
