package tuning

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"sync"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const burstVariable = "TEST_HEAP_BURST"

// TestTuneHeap_NeedsLittleMoreMemoryInBurst runs a burst of allocations in a
// process of its own, with GOGC=100 and tuned.
func TestTuneHeap_NeedsLittleMoreMemoryInBurst(t *testing.T) {
	if os.Getenv(burstVariable) != "" {
		burst(t)
		return
	}
	testenv.Full(t)
	if testing.Short() {
		t.Skip("allocates gigabytes")
	}
	peak := func(env ...string) (resident int64) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), append(env, burstVariable+"=1")...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss
	}
	usual, tuned := peak("GOGC=100"), peak("GOGC=")
	t.Logf("%d with GOGC=100, %d as tuned", usual, tuned)
	if tuned > 2*usual {
		t.Errorf("a burst takes %d, and with GOGC=100 %d", tuned, usual)
	}
}

// burst allocates like a server with little data during a burst of requests.
func burst(t *testing.T) {
	go tuneHeap(t.Context())
	base := make([][]byte, 20<<20/1024)
	for i := range base {
		base[i] = make([]byte, 1024)
	}
	for range 200_000 { // until the heap has reached its usual size
		garbage = make([]byte, 4096)
	}
	const callers, pieces = 8, 800 // 400 MiB that stay live, and ten times as much garbage
	var all, full sync.WaitGroup
	full.Add(callers)
	for range callers {
		all.Go(func() {
			held, trash := make([][]byte, pieces), make([][]byte, 1)
			for i := range pieces {
				held[i] = make([]byte, 64<<10)
				for range 10 {
					trash[0] = make([]byte, 64<<10)
				}
			}
			full.Done()
			full.Wait()
			runtime.KeepAlive(held)
		})
	}
	all.Wait()
	runtime.KeepAlive(base)
}

var garbage []byte

func TestPacer_FollowsTheLiveHeap(t *testing.T) {
	const mib = 1 << 20
	p := pacer{burst: 160 * mib, plenty: 512 * mib, demand: demand{bytes: 1 << 40}}
	for live, want := range map[uint64]int{0: 4000, 20 * mib: 800, 160 * mib: 100, 400 * mib: 92, 1024 * mib: 50, 4096 * mib: 40} {
		if got := p.percentOf(live); got != want {
			t.Errorf("with %d MiB, %d %% of garbage may pile up, want %d", live/mib, got, want)
		}
	}
	p.demand.bytes = 10 * mib
	for live, want := range map[uint64]int{0: 250, 20 * mib: 50, 400 * mib: 10} {
		if got := p.percentOf(live); got != want {
			t.Errorf("with %d MiB and little load, %d %% of garbage may pile up, want %d", live/mib, got, want)
		}
	}
}

const pacedVariable = "TEST_HEAP_PACED"

// TestTuneHeap_AdjustsAfterEachCollection runs in a process of its own, whose settings it changes.
func TestTuneHeap_AdjustsAfterEachCollection(t *testing.T) {
	if os.Getenv(pacedVariable) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), pacedVariable+"=1", "GOGC=", "GOMEMLIMIT=")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	go tuneHeap(t.Context())
	percent := func() uint64 {
		s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(s)
		return s[0].Value.Uint64()
	}
	pointers := make([]*byte, 1<<19)
	wait.For(t, "a percentage for a small heap under load", func() bool {
		adjusted := percent() > 300
		for range 4096 {
			garbage = make([]byte, 4096)
		}
		runtime.GC() // A collection beside the loop counts what is allocated meanwhile as live.
		return adjusted
	})
	runtime.KeepAlive(pointers)
	live := make([]byte, 512<<20)
	wait.For(t, "one for a large heap", func() bool { runtime.GC(); return percent() <= busyPercent })
	runtime.KeepAlive(live)
	live = nil
	wait.For(t, "one for an empty heap", func() bool { runtime.GC(); return percent() >= 100 })
}
