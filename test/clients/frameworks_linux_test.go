//go:build process

package clients

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const shopFolder = "/shop/config/"

// TestFrameworks runs the recipes of the guide as five machines of one service. It judges them by the greetings that they serve and
// the jobs that they run, since a report may claim what has not happened.
func TestFrameworks(t *testing.T) {
	testenv.Full(t)
	programs, express := frameworks(t)
	in := install(t)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		t.Run("the guide's programs", func(t *testing.T) { testGuidePrograms(t, in) })
		t.Run("asyncio and forks", func(t *testing.T) { testPython(t, in) })
		t.Run("stops", func(t *testing.T) { testStops(t, in, programs, express) })
		t.Run("other hosts", func(t *testing.T) { testHosts(t, in, programs) })
	})

	s := startShops(t, in, programs, express)
	registered := s.registrations()
	for _, phase := range []struct {
		name string
		do   func()
	}{
		{"an unstaged change", s.change},
		{"a good release, with reloads and planned work", s.releaseDuringPlannedWork},
		{"bad releases", s.releaseBadGreetings},
		{"broken workers", s.breakWorkers},
		{"the jobs", s.requireEachJobOnce},
		{"crashes under a candidate", s.crashWorkers},
	} {
		s.phase(phase.name)
		phase.do()
	}
	if now := s.registrations(); !slices.Equal(now, registered) {
		t.Errorf("an instance was withdrawn: their creation revisions have changed from %v to %v", registered, now)
	}
	s.phase("a restart and a cutover")
	s.restartAndCutOver()
	s.stopAll()
}

// shops are the recipes, with the cluster and the procedures of greeters.
type shops struct {
	*greeters
	shops []*shop

	stopTraffic func()
	isOrdering  atomic.Bool

	mu struct {
		sync.Mutex
		served  []greeting
		ordered map[string]bool // whether the shop has confirmed it
	}
}

// A greeting is a response of a shop.
type greeting struct {
	shop      *shop
	requested time.Time
	text      string
}

func startShops(t *testing.T, in installation, programs, express string) *shops {
	lastRelease := 0
	t.Run("the last release builds", func(t *testing.T) { // a shallow clone skips only this, and the upgrade becomes a restart
		program.Build(t, program.Last().Commit)
		lastRelease = 3
	})
	grants := []string{"read --prefix /shop/", "read --releases " + shopFolder, "readwrite --reports " + shopFolder + " --service shop --queue orders"}
	c := cluster.Start(t, cluster.Options{Members: 3, LastRelease: lastRelease, Secure: true, Grants: grants})
	c.Proxy = c.StartProxy("")
	s := &shops{greeters: &greeters{Cluster: c, root: c.Admin(), t: t, began: time.Now(), dir: t.TempDir()}}
	s.mu.ordered = map[string]bool{}
	run(t, s.dir, "keytool", "-J"+quickStart, "-importcert", "-noprompt", "-file", s.CAFile, "-keystore", trustStore, "-storepass", "public")
	variables := []string{
		"PROXY=" + c.Proxy.URL, "KVORUM_USER=" + cluster.Application + ":" + cluster.Password,
		"PATH=" + programs + ":" + os.Getenv("PATH"), "PYTHONPATH=" + in.path("site-packages"), "NODE_PATH=" + express,
		"SSL_CERT_FILE=" + s.CAFile, "NODE_EXTRA_CA_CERTS=" + s.CAFile,
		"JAVA_TOOL_OPTIONS=" + quickStart + " -Djavax.net.ssl.trustStorePassword=public -Djavax.net.ssl.trustStore=" + filepath.Join(s.dir, trustStore),
	}
	s.publish("Hello", "").Ends(0, "")
	for _, r := range recipes { // one at a time, since uvicorn gives its workers only seconds to start
		one := newShop(t, r, in, variables)
		s.shops = append(s.shops, one)
		one.start()
		s.root.Await("GET services/shop?format=text", one.addr)
	}
	s.isOrdering.Store(true)
	s.startTraffic()
	s.requireOnly("Hello")
	return s
}

func (s *shops) publish(text, flags string) *cluster.Command {
	return release(s.root, shopFolder, map[string]string{"greeting": text}, flags)
}

// startTraffic sends requests to each shop, each on a new connection so that all workers get some.
func (s *shops) startTraffic() {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	var stops []func()
	for _, one := range s.shops {
		send := func(method, path string) (body string, ok bool) {
			request, _ := http.NewRequest(method, "http://"+one.addr+path, nil) // the URL is valid
			r, err := client.Do(request)
			if err != nil { // a restart, a crash, or a connection that a stopping worker has accepted
				return "", false
			}
			defer r.Body.Close()
			text, err := io.ReadAll(r.Body)
			if r.StatusCode != http.StatusOK {
				s.t.Errorf("%s: %s %s has the status %d: %s", one, method, path, r.StatusCode, text)
			}
			return string(text), err == nil && r.StatusCode == http.StatusOK
		}
		count := 0
		stops = append(stops, cluster.Repeatedly(100*time.Millisecond, func() {
			requested := time.Now()
			text, isServed := send("GET", "/")
			count++
			name, isOrdered, isConfirmed := fmt.Sprint(one.machine, count), count%5 == 0 && s.isOrdering.Load(), false
			if isOrdered {
				_, isConfirmed = send("POST", "/orders/"+name)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			if isServed {
				s.mu.served = append(s.mu.served, greeting{one, requested, text})
			}
			if isOrdered {
				s.mu.ordered[name] = isConfirmed
			}
		}))
	}
	s.stopTraffic = sync.OnceFunc(func() {
		for _, stop := range stops {
			stop()
		}
	})
	s.t.Cleanup(s.stopTraffic)
}

// servedSince returns the greetings of a shop that were requested after some time.
func (s *shops) servedSince(one *shop, since time.Time) (texts []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range slices.Backward(s.mu.served) {
		if g.shop == one && g.requested.After(since) {
			texts = append(texts, g.text)
		}
	}
	return texts
}

// requireOnly requires that the next responses of all shops have one greeting.
func (s *shops) requireOnly(want string) {
	s.t.Helper()
	since := time.Now()
	for _, one := range s.shops {
		wait.For(s.t, "responses of "+one.String(), func() bool { return len(s.servedSince(one, since)) >= 10 })
		for _, text := range s.servedSince(one, since) {
			if !strings.Contains(text, want) {
				s.t.Fatalf("%s serves %q instead of %q", one, text, want)
			}
		}
	}
}

// registrations returns the revisions at which the instances were listed.
func (s *shops) registrations() (revisions []int64) {
	for _, one := range s.shops {
		r, err := s.root.Etcd().Get(cluster.Within(s.t), "/kvorum/services/shop/"+one.machine)
		cluster.Must(s.t, err)
		if len(r.Kvs) == 0 {
			s.t.Fatalf("%s is not listed", one)
		}
		revisions = append(revisions, r.Kvs[0].CreateRevision)
	}
	return revisions
}

func (s *shops) change() {
	s.publish("Unstaged", "--wait").Ends(0, "")
	s.requireOnly("Unstaged")
	if list := s.root.Send("GET machines?prefix="+shopFolder, "").Body; strings.Count(list, `"machine":`) != len(s.shops) {
		s.t.Errorf("the shops are not one machine each: %s", list)
	}
}

// startManualRollout returns when all processes of the selected machines have confirmed a candidate.
func (s *shops) startManualRollout(text, selection string) *cluster.Command {
	rollout := s.publish(text, "--stages "+selection+":manual --observe 1s")
	rollout.Prints("release approve")
	return rollout
}

func (s *shops) releaseDuringPlannedWork() {
	rollout := s.startManualRollout("Planned", "100%")
	s.requireOnly("Planned")
	for _, one := range s.shops {
		if old := one.workers(); !one.isSingle {
			one.server.Signal(syscall.SIGHUP)
			wait.For(s.t, "the reload of "+one.String(), func() bool {
				now := one.workers()
				return len(now) == 2 && !slices.ContainsFunc(now, func(pid int) bool { return slices.Contains(old, pid) })
			})
		}
	}
	for _, m := range s.Members {
		m.Upgrade()
		s.awaitVoters()
	}
	s.renewCertificates()
	s.root.Run("move-leader " + s.Others(s.Leader())[0].Name)
	s.replaceLeader()
	s.root.Run("snapshot save", filepath.Join(s.dir, "backup.db"))
	s.root.Run("compaction " + s.root.Revision())
	s.Proxy.Restart()
	s.requireOnly("Planned")
	s.root.Run("release approve " + shopFolder)
	if output := rollout.Ends(0, ""); strings.Contains(output, "restart") {
		s.t.Errorf("the rollout has seen a restart: %s", output)
	}
	s.requireOnly("Planned")
}

func (s *shops) releaseBadGreetings() {
	for _, canary := range s.shops {
		began, bad := time.Now(), canary.machine+strings.Repeat("!", 80)
		s.publish(bad, "--stages machine="+canary.machine+",100%").Ends(1, "(?s)Recovered: "+canary.machine+".*the health check returned false")
		s.requireOnly("Planned")
		for _, one := range s.shops {
			if one != canary && strings.Contains(strings.Join(s.servedSince(one, began), ""), "!") {
				s.t.Errorf("%s has served the bad greeting of the canary %s", one, canary)
			}
		}
	}
}

// breakWorkers takes the directory of their results from the workers of each shop in turn, until they pause.
func (s *shops) breakWorkers() {
	for _, one := range s.shops {
		cluster.Must(s.t, os.Rename(one.path("orders"), one.path("elsewhere")))
		for i := 0; !strings.Contains(one.server.Output(), "pausing between jobs"); i++ {
			if i == 1000 {
				s.t.Fatalf("%s does not pause", one)
			}
			name := fmt.Sprint("for-", one.machine, i)
			s.root.Want("POST queues/orders", name, 201, "")
			s.mu.Lock()
			s.mu.ordered[name] = true
			s.mu.Unlock()
			time.Sleep(20 * time.Millisecond) // sets the rate of jobs
		}
		cluster.Must(s.t, os.Rename(one.path("elsewhere"), one.path("orders")))
		one.server.Prints("ship") // in the trace of the failure
	}
}

func (s *shops) requireEachJobOnce() {
	s.isOrdering.Store(false)
	s.requireOnly("Planned") // the orders in progress have ended
	s.root.Await("GET queues/orders", `"waiting":0,"claimed":0,"delayed":0`)
	runs := map[string]int{}
	for _, one := range s.shops {
		if len(one.shipped()) == 0 {
			s.t.Errorf("%s has run no job", one)
		}
		for _, name := range one.shipped() {
			runs[name]++
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, isConfirmed := range s.mu.ordered {
		if runs[name] > 1 || (isConfirmed && runs[name] == 0) {
			s.t.Errorf("the job %s has run %d times", name, runs[name])
		}
	}
	s.t.Logf("%d of %d jobs have run, and %d greetings were served", len(runs), len(s.mu.ordered), len(s.mu.served))
}

// crashWorkers kills one worker of each shop under a candidate. Its server replaces it, and its sibling is healthy.
func (s *shops) crashWorkers() {
	for _, one := range s.shops {
		if one.isSingle || strings.Contains(one.flags, "--max-requests") { // a worker that is being recycled may already have announced its end
			continue
		}
		rollout := s.startManualRollout("Crash "+one.machine, "machine="+one.machine)
		pid := one.workers()[0]
		cluster.Must(s.t, syscall.Kill(pid, syscall.SIGKILL))
		rollout.Ends(1, fmt.Sprintf(`\(PID %d\) has crashed`, pid))
		s.requireOnly("Planned")
	}
}

func (s *shops) restartAndCutOver() {
	for _, one := range s.shops {
		if one.isSingle {
			one.server.Signal(syscall.SIGTERM)
			one.server.ExitCode()
			if strings.Contains(s.root.Send("GET services/shop?format=text", "").Body, one.addr) {
				s.t.Errorf("%s is listed after its stop", one)
			}
			one.start()
			s.root.Await("GET services/shop?format=text", one.addr)
		}
	}
	s.isOrdering.Store(true)
	s.cutOver()
	s.requireOnly("Planned")
	s.requireEachJobOnce()
}

func (s *shops) stopAll() {
	s.stopTraffic()
	for _, one := range s.shops {
		one.server.Signal(syscall.SIGTERM)
	}
	for _, one := range s.shops {
		one.server.ExitCode()
	}
	s.root.Want("GET services/shop?all", "", 200, `"instances":[]`)
	s.root.Want("GET machines?prefix="+shopFolder, "", 200, `"machines":[]`)
}
