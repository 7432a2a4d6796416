//go:build process && unix

package locks

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The holder's processes ignore SIGTERM, and hold a lock of the kernel on a file. The next holder finds that
// file locked if any of them still exists.
func TestCampaign_HoldersNeverOverlap(t *testing.T) {
	testenv.Full(t)
	if _, err := exec.LookPath("flock"); err != nil {
		testenv.Missing(t, "%v", err)
	}
	t.Parallel()
	member := cluster.Start(t, cluster.Options{}).User()
	rounds, ttl := 3, 5*time.Second
	if testenv.InCampaign() {
		rounds = testenv.CampaignSize(60, 200)
	}
	var slowest atomic.Int64
	var running sync.WaitGroup
	turns := make(chan struct{}, 10)
	for round := range rounds {
		fault := []string{"cut", "killed", "suspended"}[round%3]
		running.Go(func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			t.Run(fmt.Sprint(fault, round), func(t *testing.T) {
				link, way := network.New(), network.Way{}
				distant := link.ListenOpaque(t, member.Addr(), func(net.Conn) network.Way { return way })
				name, file := fmt.Sprint("lock", round), filepath.Join(t.TempDir(), "file")
				near, far := cluster.At(t, member.Addr()), cluster.At(t, distant)
				holder := far.Start(fmt.Sprintf("lock %s --ttl %v -- sh -c", name, ttl.Seconds()),
					`trap "" TERM; exec 9>"$0"; flock 9; sleep 600 & echo runs; wait`, file)
				holder.Line("^runs$")
				next := near.Start("lock "+name+" --ttl 60 -- sh -c", `flock -n "$0" echo alone || echo overlap`, file)
				near.Await("GET locks/"+name, `"waiting":1`)
				time.Sleep(rand.N(ttl / 10)) // any phase of the renewals

				began := time.Now()
				switch fault {
				case "cut":
					link.Set(network.Fault{Hold: true}, way)
				case "killed":
					holder.Kill()
				case "suspended":
					holder.Signal(syscall.SIGSTOP)
				}
				next.Line("^alone$")
				took := time.Since(began)
				for old := slowest.Load(); int64(took) > old && !slowest.CompareAndSwap(old, int64(took)); {
					old = slowest.Load()
				}
				if testenv.InCampaign() && took > ttl+time.Second {
					t.Errorf("the next holder started after %v", took)
				}
			})
		})
	}
	running.Wait()
	t.Logf("%d rounds with a TTL of %v: the next holder started after at most %v",
		rounds, ttl, time.Duration(slowest.Load()))
}
