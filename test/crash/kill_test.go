//go:build process

package crash

import (
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestKilledServer_LosesNothing repeatedly kills, pauses and stops a server
// while clients use it, and checks the history that they observed.
func TestKilledServer_LosesNothing(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	seed := testenv.Seed(t)
	until := time.Now().Add(testenv.Duration(2*time.Second, 4*time.Second, testenv.CampaignSize(30*time.Second, 2*time.Minute)))
	rng := rand.New(rand.NewPCG(seed, 0))
	s := newSite(t)
	// A small count of entries between flushes, so that there is more to a
	// restart than a replay.
	more := []string{"--snapshot-count=50"}

	var clients []*clientv3.Client
	for range 6 {
		clients = append(clients, s.client(t))
	}
	seen := watch(t, seed, 5*time.Second, clients...)

	watcher := s.client(t)
	did := map[string]int{}
	var slowest time.Duration
	for time.Now().Before(until) {
		from := time.Now()
		p := s.start(t, more...)
		p.ready(t, watcher)
		slowest = max(slowest, time.Since(from))

		// Something happens after so many acknowledgements, or soon.
		at := seen.acks.Load() + rng.Int64N(600)
		soon := time.After(time.Duration(rng.IntN(400)) * time.Millisecond)
		for waiting := true; waiting && seen.acks.Load() < at; {
			select {
			case <-soon:
				waiting = false
			case <-time.After(time.Millisecond):
			}
		}
		signal := func(name string, sig syscall.Signal) {
			did[name]++
			if err := p.Process.Signal(sig); err != nil {
				t.Fatalf("%s: %v\n%s", name, err, p.Log)
			}
		}
		want := 0
		switch k := rng.IntN(20); {
		case k < 2:
			signal("pause", syscall.SIGSTOP)
			<-time.After(time.Duration(rng.IntN(300)) * time.Millisecond)
			if rng.IntN(2) == 0 {
				signal("go on", syscall.SIGCONT)
				p.ready(t, watcher)
			}
			fallthrough
		case k < 15:
			signal("kill -9", syscall.SIGKILL)
			want = -1
		case k < 18:
			signal("SIGTERM", syscall.SIGTERM)
		default:
			signal("SIGHUP", syscall.SIGHUP) // reloads the configuration
			signal("SIGTERM", syscall.SIGTERM)
		}
		if code := p.ExitCode(t); code != want {
			t.Fatalf("seed %d: exit code %d, want %d:\n%s", seed, code, want, p.Log)
		}
		seen.epoch.Add(1)
	}

	// Without failures, all clients read all keys.
	p := s.start(t, more...)
	p.ready(t, watcher)
	seen.stop()
	seen.verify(watcher)
	t.Logf("%v; slowest start %v", did, slowest.Round(time.Millisecond))
}
