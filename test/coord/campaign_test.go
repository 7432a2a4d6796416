//go:build process

package coord

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/internal/network"
)

// The holder's processes ignore SIGTERM, and hold a lock of the kernel on a file. The next holder finds that
// file locked if any of them still exists.
func TestCampaign_HoldersNeverOverlap(t *testing.T) {
	testenv.Full(t)
	if _, err := exec.LookPath("flock"); err != nil {
		testenv.Missing(t, "%v", err)
	}
	member, _ := start(t)
	rounds, ttl := 3, 5*time.Second
	if testenv.InCampaign() {
		rounds = 200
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
				distant := link.ListenOpaque(t, member.addr, func(net.Conn) network.Way { return way })
				name, file := fmt.Sprint("lock", round), filepath.Join(t.TempDir(), "file")
				near, far := site{t: t, addr: member.addr}, site{t: t, addr: distant}
				holder := far.start(fmt.Sprintf("kvorum lock %s --ttl %v -- sh -c", name, ttl.Seconds()),
					`trap "" TERM; exec 9>"$0"; flock 9; sleep 600 & echo runs; wait`, file)
				holder.prints("^runs$")
				next := near.start("kvorum lock "+name+" --ttl 60 -- sh -c", `flock -n "$0" echo alone || echo overlap`, file)
				near.until("locks/"+name, `"waiting":1`)
				time.Sleep(rand.N(ttl / 10)) // any phase of the renewals

				began := time.Now()
				switch fault {
				case "cut":
					link.Set(network.Fault{Hold: true}, way)
				case "killed":
					_ = holder.Process.Kill()
				case "suspended":
					_ = holder.Process.Signal(syscall.SIGSTOP)
				}
				next.prints("^alone$")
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

// Workers and producers vanish in the middle of requests and jobs, and the leader is killed again and again.
func TestCampaign_NoJobIsLost(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	jobs, kills := 600, 1
	if testenv.InCampaign() {
		jobs, kills = 100_000, 10
	}
	servers := process.StartCluster(t, 3, process.Options{})
	ctx, stop := context.WithTimeout(t.Context(), testTimeout+time.Duration(jobs)*10*time.Millisecond)
	defer stop()
	// send uses any member, and abandons one request in a hundred.
	send := func(request, body string) response {
		limit := 10 * time.Second
		if rand.N(100) == 0 {
			limit = rand.N(5 * time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		r := site{t: t, addr: servers[rand.N(3)].ClientAddr}.try(ctx, request, body)
		if r.Status == 0 || r.Status >= 499 {
			time.Sleep(20 * time.Millisecond)
			r.Status = 0
		}
		return r
	}

	// An acknowledgement is uncertain if it has no response: it may have been executed.
	counts := make([]struct{ confirmed, uncertain atomic.Int32 }, jobs)
	var next, delivered, late atomic.Int64
	var producers, workers sync.WaitGroup
	for range 20 {
		producers.Go(func() {
			for job := next.Add(1) - 1; job < int64(jobs); job = next.Add(1) - 1 {
				request, r := fmt.Sprintf("POST queues/q?id=%d&attempts=1000&id_ttl=1h", job), response{}
				for ; r.Status == 0 && ctx.Err() == nil; r = send(request, fmt.Sprint(job)) {
				}
				if r.Status != 200 && r.Status != 201 {
					t.Errorf("put: %d %s", r.Status, r.Body)
					return
				}
			}
		})
	}
	work := func() {
		r := send("POST queues/q/take?wait=1s&ttl=2", "")
		if r.Status != 200 {
			return
		}
		delivered.Add(1)
		job, _ := strconv.Atoi(r.Body)
		switch fate := rand.N(1000); {
		case fate < 10:
			return // dies
		case fate < 13:
			time.Sleep(4 * time.Second) // stalls beyond its TTL
		}
		switch ack := send("DELETE "+r.claim("q"), ""); ack.Status {
		case 204:
			counts[job].confirmed.Add(1)
		case 410:
			late.Add(1)
		default:
			counts[job].uncertain.Add(1)
		}
	}
	for range 100 {
		workers.Go(func() {
			for ctx.Err() == nil {
				work()
			}
		})
	}
	defer workers.Wait()
	defer producers.Wait()
	defer stop()

	for kill := range kills {
		for delivered.Load() < int64((kill+1)*jobs/(kills+1)) && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		leader := leaderOf(t, servers)
		leader.Kill()
		leader.Run(t)
	}
	producers.Wait()
	empty := fmt.Sprintf(`"waiting":0,"claimed":0,"delayed":0,"dead":0,"total":%d,`, jobs)
	for r := (response{}); !strings.Contains(r.Body, empty); r = send("GET queues/q", "") {
		time.Sleep(50 * time.Millisecond)
		if ctx.Err() != nil {
			t.Fatalf("the queue is %s, want %s", r.Body, empty)
		}
	}
	stop()
	workers.Wait()
	for job := range counts {
		if c := &counts[job]; c.confirmed.Load() > 1 || c.confirmed.Load()+c.uncertain.Load() == 0 {
			t.Errorf("job %d has %d confirmed and %d uncertain acknowledgements", job, c.confirmed.Load(), c.uncertain.Load())
		}
	}
	t.Logf("%d jobs, %d leaders killed: %d deliveries, %d late acknowledgements rejected",
		jobs, kills, delivered.Load(), late.Load())
}

func leaderOf(t *testing.T, servers []*process.Server) *process.Server {
	return harness.AwaitLeader(t, servers, func(s *process.Server) bool {
		conn := s.Dial(t)
		defer conn.Close()
		r, err := pb.NewMaintenanceClient(conn).Status(t.Context(), &pb.StatusRequest{})
		return err == nil && r.Leader == r.Header.MemberId
	})
}
