//go:build process

package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testFaults runs the examples together. Each phase continues with the state that the previous one has left.
func testFaults(t *testing.T, languages []language) {
	s := startGreeters(t, languages, 0)
	defer s.checkExclusion()

	s.phase("requests while leaders fail")
	s.requestWhileLeadersFail()

	s.phase("bad releases")
	s.rejectBadReleases()

	s.phase("a crash during a rollout")
	s.crashWithCandidate()

	s.phase("special characters")
	s.deliverSpecialCharacters()

	s.phase("long jobs while leaders fail")
	names := s.startLongJobs("Renewed")
	s.failLeaders(func() { s.awaitSteps(names, 20) })
	s.requireRenewals(names)

	s.phase("a dead proxy")
	s.takeOverFromDeadProxy(names)

	s.phase("revoked locks and claims")
	s.revoke(s.startLongJobs("Revoked"))

	s.phase("a lost store")
	s.loseStoreDuringRollout()

	s.phase("a start without a proxy")
	s.startFromCaches()

	s.phase("lost responses")
	for _, g := range s.all {
		s.request(g, "Ann")
	}
	s.requireOnce([]string{"Ann"}, "Back")

	s.phase("an orderly stop")
	s.stopInOrder(s.startLongJobs("Stopped"))
}

// requireOnce checks G2, G5 and G6, after each example has had one request for each name.
func (s *greeters) requireOnce(names []string, greeting string) {
	s.t.Helper()
	requests := len(names) * len(s.all)
	s.root.Await("GET queues/greeter", `"waiting":0,"claimed":0,"delayed":0`)
	s.root.Match("GET queues/greeter", "", 200, fmt.Sprintf(`"dead":0,"total":%d,`, requests))
	s.root.Start("get /greeter/visitor -w json").Ends(0, fmt.Sprintf(`"version":%d,`, requests))
	for _, name := range names { // a job may run again, so there may be further versions
		s.root.Match("GET history?key=/greeter/greetings/"+name, "", 200, fmt.Sprintf(`("%s, %s".*){3}`, greeting, name))
	}
}

// failLeaders kills the leader, and then freezes the next one. It calls during while each is down.
func (s *greeters) failLeaders(during func()) {
	awaitReturn := func(m *cluster.Member) {
		m.User().As("root").AwaitMatch("GET kv?key=/greeter/config/greeting", "^Hello$")
	}
	killed := s.Leader()
	killed.Kill()
	during()
	killed.Start()
	awaitReturn(killed)

	frozen := s.Leader()
	thaw := frozen.Freeze()
	during()
	thaw()
	awaitReturn(frozen)
}

// requestWhileLeadersFail sends each name to all examples at once, so that their workers compete for its lock.
func (s *greeters) requestWhileLeadersFail() {
	var (
		names   []string
		rounds  atomic.Int64
		traffic sync.WaitGroup
	)
	ctx, stop := context.WithCancel(s.t.Context())
	defer traffic.Wait()
	defer stop()
	traffic.Go(func() {
		for pause.For(ctx, 600*time.Millisecond) {
			name := fmt.Sprint("n", len(names))
			var round sync.WaitGroup
			for _, g := range s.all {
				round.Go(func() { s.request(g, name) })
			}
			round.Wait()
			names = append(names, name)
			rounds.Add(1)
		}
	})
	awaitProgress := func() {
		before, started := rounds.Load(), len(s.journal.tokens())
		wait.For(s.t, "requests and jobs to continue", func() bool { return rounds.Load() >= before+2 && len(s.journal.tokens()) > started })
	}
	awaitProgress()
	s.failLeaders(awaitProgress)
	stop()
	traffic.Wait()
	s.requireOnce(names, "Hello")
}

// startLongJobs occupies the only worker of each example with a job of 100 s, and returns the names of the jobs.
func (s *greeters) startLongJobs(prefix string) (names []string) {
	for i := range s.all {
		names = append(names, fmt.Sprint(prefix, i, strings.Repeat("x", 1000)))
		s.root.Want("POST queues/greeter", names[i], 201, "")
	}
	s.awaitSteps(names, 1)
	return names
}

// awaitSteps waits until each job has made n further steps, of which each takes at least 0.1 s.
func (s *greeters) awaitSteps(names []string, n int) {
	s.t.Helper()
	before := s.journal.tokens()
	for _, name := range names {
		wait.For(s.t, fmt.Sprintf("the job %.10s to continue", name), func() bool { return len(s.journal.tokens()[name]) >= len(before[name])+n })
	}
}

// requireRenewals checks that jobs outlast the TTL of 10 s without an interruption.
func (s *greeters) requireRenewals(names []string) {
	for _, name := range names {
		s.awaitSteps(names, 130-len(s.journal.tokens()[name]))
		holders := s.journal.holders(name)
		if len(holders) != 1 {
			s.t.Fatalf("the job %.10s was interrupted: tokens %v", name, holders)
		}
		s.root.Match("GET locks/greeter-"+name, "", 200, fmt.Sprintf(`"token":%d\b`, holders[0]))
	}
	s.root.Want("GET queues/greeter", "", 200, `"waiting":0,"claimed":3,`)
}

// rejectBadReleases checks G10 with each example as the only canary.
func (s *greeters) rejectBadReleases() {
	for _, g := range s.all {
		stages := "--stages machine=" + g.machine() + ":20s,100%"
		s.release("", stages).Ends(1, "rolled back in stage 1.*"+g.errorType) // the exception has no text
		s.awaitHealthy("Hello")
		s.release(strings.Repeat("o", 81), stages).Ends(1, "rolled back in stage 1.*the greeting is too long")
		s.awaitHealthy("Hello")
	}
}

// crashWithCandidate checks that a quick restart neither hides a crash, nor finds the candidate in the cache.
func (s *greeters) crashWithCandidate() {
	rollout := s.release("Candidate", "--stages 100% --observe 1h")
	s.awaitGreeting("Candidate")
	for _, g := range s.all {
		g.child.Kill()
		cache, err := os.ReadFile(filepath.Join(s.dir, g.machine()+".cache"))
		if err != nil || !strings.Contains(string(cache), "Hello") {
			s.t.Errorf("%s has cached %q: %v", g.name, cache, err)
		}
	}
	s.start(s.Proxy.URL)
	rollout.Ends(1, "rolled back in stage 1")
	s.awaitHealthy("Hello")
}

// deliverSpecialCharacters promotes a good release, and then writes random values, because the Java client has its own JSON parser.
func (s *greeters) deliverSpecialCharacters() {
	const special = `"},\u0041 $1 <你好> 👋\`
	s.release(special, "--stages 100% --observe 1s --wait").Ends(0, "")
	s.awaitGreeting(special)

	random, alphabet := rand.New(rand.NewPCG(1, 1)), []rune(special+"[]{:/\x00\b\f\n\r\t\u0085\u2028")
	for range 20 {
		text := make([]rune, 1+random.IntN(20000))
		for i := range text {
			text[i] = alphabet[random.IntN(len(alphabet))]
		}
		s.root.Want("PUT kv?key=/greeter/config/greeting", string(text), 200, "")
		s.awaitGreeting(string(text))
	}
	s.release("Hello", "--wait").Ends(0, "")
}

// takeOverFromDeadProxy takes each lock and job as soon as it expires. Its holder must have stopped by its own clock.
func (s *greeters) takeOverFromDeadProxy(names []string) {
	s.awaitHealthy("Hello")
	s.Proxy.Kill()
	var successors sync.WaitGroup
	for _, name := range names {
		successors.Go(func() {
			if r := s.root.Send("POST locks/greeter-"+name+"?wait=1m", ""); r.Status != 200 {
				s.t.Errorf("the lock: %d %s", r.Status, r.Body)
			}
			s.journal.takeOver(name)
		})
	}
	for range names {
		job := s.root.Want("POST queues/greeter/take?wait=1m", "", 200, "")
		s.journal.takeOver(job.Body)
		s.root.Want("DELETE "+job.Claim("greeter"), "", 204, "")
	}
	successors.Wait()
	s.awaitGreeting("Hello")
	for _, g := range s.all {
		if !s.resolvesAll(g) {
			s.t.Errorf("%s has forgotten the instances: %s", g.name, g.get("/instances"))
		}
	}
	s.Proxy.Start()
	s.awaitHealthy("Hello")
}

// revoke deletes first only the locks of running jobs, and then only their claims. Either must stop the work.
func (s *greeters) revoke(names []string) {
	s.root.Run("del --prefix greeter-")
	for _, name := range names {
		wait.For(s.t, "a retry under a new lock", func() bool { return len(s.journal.holders(name)) > 1 })
	}
	s.root.Want("DELETE queues/greeter", "", 200, "")
	for _, name := range names {
		s.root.Want("POST locks/greeter-"+name+"?wait=30s", "", 200, "")
		s.journal.takeOver(name)
	}
}

// loseStoreDuringRollout replaces the cluster with an empty one. The examples must return from the candidate to their release.
func (s *greeters) loseStoreDuringRollout() {
	rollout := s.release("Candidate", "--stages 100% --observe 1h")
	s.awaitGreeting("Candidate")
	rollout.Kill()
	// The proxy waits for the new users. A report that is stored without authentication has a key that its user cannot delete later.
	thaw := s.Proxy.Freeze()
	for _, m := range s.Members {
		m.Erase()
	}
	s.StartAll()
	s.AwaitFormat()
	s.EnableUsers(users)
	thaw()
	s.awaitReports("failed")
	s.awaitGreeting("Hello")
}

// startFromCaches restarts the examples while nothing responds, and then connects them to the empty store through a lossy relay.
func (s *greeters) startFromCaches() {
	s.Proxy.Kill()
	for _, g := range s.all {
		g.child.Kill()
	}
	s.start(s.startLossyRelay())
	s.awaitGreeting("Hello")
	s.Proxy.Start()
	for _, g := range s.all {
		g.child.AwaitOutput(s.t, "keeping the configuration")
		if strings.Contains(g.child.Log.String(), "rejected the configuration") {
			s.t.Errorf("%s has passed the empty folder to the application", g.name)
		}
	}
	s.awaitGreeting("Hello")
	s.release("Back", "").Ends(0, "")
	s.awaitHealthy("Back")
}

// stopInOrder checks that SIGTERM leaves no instance, report, lock or claim, and costs no job an attempt. Nor may the
// lost responses to the takes of these jobs.
func (s *greeters) stopInOrder(names []string) {
	for _, g := range s.all {
		g.child.Signal(syscall.SIGTERM)
	}
	for _, g := range s.all {
		if code := g.child.ExitCode(s.t); code != g.exitCode {
			s.t.Errorf("%s exits with code %d", g.name, code)
		}
	}
	s.root.Match("GET machines?prefix=/greeter/config/", "", 200, `"machines":\[\]`)
	s.root.Start("get --prefix /kvorum/services/greeter").Ends(0, "^$")
	for _, name := range names {
		s.root.Want("POST locks/greeter-"+name, "", 200, "")
		if attempt := s.root.Want("POST queues/greeter/take", "", 200, "").Header.Get("Kvorum-Attempt"); attempt != "1" {
			s.t.Errorf("an interrupted job continues with attempt %s", attempt)
		}
	}
}
