//go:build process

package coord

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/queue"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/metric"
)

func TestQueue_DeliversAnyBytesInOrder(t *testing.T) {
	s, _ := start(t)
	jobs := []string{`{"file":"1.jpg"}`, `say "hi"`, "", "a=b&c\x00\xff\r\n", strings.Repeat("x", queue.JobBytesMax)}
	s.expect("POST queues/q/take", 204, "")
	for i, job := range jobs {
		s.send("POST queues/q", job, 201, fmt.Sprintf(`"id":%d,`, i+1))
	}
	s.send("POST queues/q", jobs[4]+"x", 413, "262144 bytes")
	s.send("POST queues/q?max_length=5", "x", 429, "is full")
	for _, job := range jobs {
		r := s.expect("POST queues/q/take?ttl=600", 200, "")
		if r.Body != job {
			t.Fatalf("took %.40q, want %.40q", r.Body, job)
		}
		s.expect("PUT "+r.claim("q"), 200, `"ttl":600`)
		s.expect("DELETE "+r.claim("q"), 204, "")
		s.expect("DELETE "+r.claim("q"), 410, "")
	}
	s.start("kvorum get --prefix --keys-only /kvorum/").ends(0, "^/kvorum/queues/q/last\n\n$")

	waiting := s.later("POST queues/q/take?wait=2m")
	s.send("POST queues/q?id=order-1", "late", 201, `"id":6,"duplicate":false`)
	if r := <-waiting; r.Body != "late" {
		t.Errorf("the waiting worker got %v", r)
	}
	s.send("POST queues/q?id=order-1", "late", 200, `"id":6,"duplicate":true`)
	s.expect("POST queues/q/take?wait=50ms", 204, "")
}

func TestQueue_RedeliversAndRejectsLateReceipt(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	s.send("POST queues/q?attempts=2", "job", 201, "")
	late := s.expect("POST queues/q/take?ttl=1", 200, "")
	second := s.expect("POST queues/q/take?ttl=1&wait=2m&worker=w2", 200, "^job$")
	if got := second.Header.Get("Kvorum-Attempt"); got != "2" {
		t.Errorf("attempt %s", got)
	}
	s.expect("DELETE "+late.claim("q"), 410, "expired")
	s.expect("PUT "+late.claim("q"), 410, "")
	s.expect("POST "+late.claim("q")+"/release", 410, "")

	s.until("queues/q", `"claimed":0`)
	s.expect("POST queues/q/take", 204, "")
	s.expect("GET queues/q/dead", 200, `"id":1,.*"attempts":2,.*"worker":"w2".*"error":"the claim expired"`)
	s.expect("GET queues/q/jobs/1", 200, "^job$")
	s.expect("POST queues/q/retry/2", 404, "no dead job 2")
	s.expect("POST queues/q/retry/1", 200, `"jobs":1`)
	s.expect("POST queues/q/take", 200, "^job$")
}

func TestQueue_DelaysAndBackOff(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	s.send("POST queues/q?delay=1h", "much later", 201, "")
	s.send("POST queues/q?attempts=3", "fails", 201, "")
	for attempt, result := range []string{`"delay":1`, `"delay":2`, `"dead":true`} {
		r := s.expect("POST queues/q/take?wait=2m&ttl=600", 200, "^fails$")
		s.expect("GET queues/q/claims", 200, `"id":2,.*"attempts":`+strconv.Itoa(attempt+1))
		s.send("POST "+r.claim("q")+"/release", "error=boom", 200, result)
		s.expect("DELETE "+r.claim("q"), 410, "")
	}
	s.expect("GET queues", 200, `"name":"q","waiting":0,"claimed":0,"delayed":1,"dead":1,"total":2,"oldest":null`)
	s.start("kvorum queues dead q").ends(0, `\n2 .* 3/3 .*boom\n`)
	s.start("kvorum queues cat q 2").ends(0, "^fails$")
	s.start("kvorum queues discard q all").ends(0, "^Discarded 1 job")
	s.expect("GET queues/q/jobs/2", 404, "")
	s.start("kvorum queues delete q").ends(0, "^Deleted 1 job")
	s.start("kvorum queues delete q").ends(7, "no queue")

	began := time.Now()
	s.send("POST queues/q?delay=2", "soon", 201, "")
	s.expect("POST queues/q/take?wait=2m", 200, "^soon$")
	if waited := time.Since(began); waited < 2*time.Second {
		t.Errorf("a delay of 2 s ended after %v", waited)
	}
}

func TestQueue_StopsBeforeStoreIsFull(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t, "--quota-backend-bytes=33554432")
	job, random := make([]byte, 200<<10), rand.NewChaCha8([32]byte{})
	r := response{Status: 201}
	for ; r.Status == 201; time.Sleep(10 * time.Millisecond) {
		_, _ = random.Read(job)
		r = s.try(t.Context(), "POST queues/q", string(job))
	}
	if r.Status != 507 || !strings.Contains(r.Body, "auto-compaction") {
		t.Fatalf("%d %s", r.Status, r.Body)
	}
	s.start("kvorum queues").ends(0, "^Warning: the store uses")
	s.run("kvorum put other users")
	s.expect("DELETE "+s.expect("POST queues/q/take", 200, "").claim("q"), 204, "")
}

// host runs the logic of queues in the test, as a proxy does.
func host(t testing.TB) *queue.Module {
	m := queue.NewModule(coord.Host{Metrics: new(metric.Registry)})
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	running.Go(func() { m.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return m
}

// parallel calls do with each number below n, from a number of goroutines.
func parallel(t testing.TB, goroutines, n int, do func(int) error) {
	var calls sync.WaitGroup
	for g := range goroutines {
		calls.Go(func() {
			for i := g; i < n && !t.Failed(); i += goroutines {
				if err := do(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if calls.Wait(); t.Failed() {
		t.FailNow()
	}
}

// Whatever is claimed, and wherever the cursor of a host is, a take returns the oldest free job.
func TestQueue_TakesOldestFreeJob(t *testing.T) {
	testenv.Full(t)
	_, server := start(t)
	ctx, c := t.Context(), queue.Caller{Store: coord.NewStore(server.Dial(t))}
	hosts := []*queue.Module{host(t), host(t)}
	const jobs, claimed = 1500, 1200
	parallel(t, 100, jobs, func(i int) error {
		_, err := hosts[i%2].Put(ctx, c, "q", queue.Put{Attempts: queue.AttemptsMax})
		return err
	})
	var claims [jobs + 1]*queue.Claim // by ID; nil if the job is free
	parallel(t, 100, claimed, func(i int) error {
		claim, err := hosts[i%2].Take(ctx, c, "q", queue.Take{TTL: time.Hour, Wait: testTimeout})
		if claim == nil || claims[claim.ID] != nil {
			return fmt.Errorf("took %v: %v", claim, err)
		}
		claims[claim.ID] = claim
		return nil
	})

	random := rand.New(rand.NewPCG(1, 2))
	for range 150 {
		m, id := hosts[random.IntN(2)], 1+random.IntN(claimed)
		if random.IntN(5) < 2 && claims[id] != nil {
			if _, err := m.Release(ctx, c, "q", claims[id].Receipt, queue.Release{}); err != nil {
				t.Fatal(err)
			}
			claims[id] = nil
			continue
		}
		for id = 1; claims[id] != nil; id++ {
		}
		claim, err := m.Take(ctx, c, "q", queue.Take{TTL: time.Hour})
		if err != nil || claim == nil || claim.ID != int64(id) {
			t.Fatalf("took %+v (%v), want job %d", claim, err, id)
		}
		claims[id] = claim
	}
}

func TestWork_AcknowledgesRetriesAndSurvivesKill(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	stdin := s.command("kvorum enqueue q")
	stdin.Stdin = strings.NewReader("one\n")
	startProgram(t, stdin).ends(0, "^1\n$")
	s.start("kvorum enqueue q").ends(128, "standard input is empty")
	s.start("kvorum work q -- /no/such/program").ends(1, "no such file")

	killed := s.start("kvorum work q --ttl 5 -- sh -c", "cat; sleep 600 & wait")
	killed.prints("^one$")
	s.start("kvorum queues claims q").ends(0, `\n1 .*sh on .*PID`)
	_ = killed.Process.Kill()
	killed.ends(-1, "^$")

	w := s.start("kvorum work q -- sh -c", `read job; echo "$job $KVORUM_JOB $KVORUM_JOB_ATTEMPT"; test "$job" = one`)
	w.prints("^one 1 2$")
	s.run("kvorum enqueue q bad --attempts 2")
	w.prints("^bad 2 1$")
	w.prints("job 2, attempt 1: exit status 1$")
	w.prints("^bad 2 2$")
	w.prints("attempt 2")
	_, retry, _ := strings.Cut(w.prints("job 2 is dead"), "to retry it: ")
	_ = w.Process.Signal(syscall.SIGTERM)
	w.ends(0, "^$")

	s.start(retry).ends(0, "^Retrying 1 job")
	s.start("kvorum work q --drain --timeout 100ms sleep 600").ends(0, "attempt 1: timed out after 100ms")
	s.start("kvorum queues").ends(0, `\nq .* 2\n$`)
}

func TestWork_RenewsClaimOfLongJob(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	s.run("kvorum enqueue q long")
	s.start("kvorum work q --ttl 6 --drain sleep 8").ends(0, "^$")
	s.expect("GET queues/q", 200, `"waiting":0,"claimed":0,"delayed":0,"dead":0`)
}
