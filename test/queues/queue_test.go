package queues

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestQueue_DeliversAnyBytesInOrder(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		jobs := []string{`{"file":"1.jpg"}`, `say "hi"`, "", "a=b&c\x00\xff\r\n", strings.Repeat("x", queue.JobBytesMax)}
		s.Want("POST queues/q/take", "", 204, "")
		for i, job := range jobs {
			s.Match("POST queues/q", job, 201, fmt.Sprintf(`"id":%d,`, i+1))
		}
		s.Want("POST queues/q", jobs[4]+"x", 413, "262144 bytes")
		s.Want("POST queues/q?max_length=5", "x", 429, "is full")
		for _, job := range jobs {
			r := s.Want("POST queues/q/take?ttl=600", "", 200, "")
			if r.Body != job {
				t.Fatalf("took %.40q, want %.40q", r.Body, job)
			}
			s.Want("PUT "+r.Claim("q"), "", 200, `"ttl":600`)
			s.Want("DELETE "+r.Claim("q"), "", 204, "")
			s.Want("DELETE "+r.Claim("q"), "", 410, "")
		}
		s.Start("get --prefix --keys-only /kvorum/").Ends(0, "^/kvorum/queues/q/last\n\n$")

		waiting := s.Later("POST queues/q/take?wait=2m")
		s.Want("POST queues/q?id=order-1", "late", 201, `"id":6,"duplicate":false`)
		if r := <-waiting; r.Body != "late" {
			t.Errorf("the waiting worker got %v", r)
		}
		s.Want("POST queues/q?id=order-1", "late", 200, `"id":6,"duplicate":true`)
		s.Want("POST queues/q/take?wait=50ms", "", 204, "")
	})
}

func TestQueue_RedeliversAndRejectsLateReceipt(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Want("POST queues/q?attempts=2", "job", 201, "")
		late := s.Want("POST queues/q/take?ttl=1", "", 200, "")
		second := s.Match("POST queues/q/take?ttl=1&wait=2m&worker=w2", "", 200, "^job$")
		if got := second.Header.Get("Kvorum-Attempt"); got != "2" {
			t.Errorf("attempt %s", got)
		}
		s.Want("DELETE "+late.Claim("q"), "", 410, "expired")
		s.Want("PUT "+late.Claim("q"), "", 410, "")
		s.Want("POST "+late.Claim("q")+"/release", "", 410, "")

		s.Await("GET queues/q", `"claimed":0`)
		s.Want("POST queues/q/take", "", 204, "")
		s.Match("GET queues/q/dead", "", 200, `"id":1,.*"attempts":2,.*"worker":"w2".*"error":"the claim expired"`)
		s.Match("GET queues/q/jobs/1", "", 200, "^job$")
		s.Want("POST queues/q/retry/2", "", 404, "no dead job 2")
		s.Want("POST queues/q/retry/1", "", 200, `"jobs":1`)
		s.Match("POST queues/q/take", "", 200, "^job$")
	})
}

func TestQueue_DelaysAndBackOff(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Want("POST queues/q?delay=1h", "much later", 201, "")
		s.Want("POST queues/q?attempts=3", "fails", 201, "")
		for attempt, result := range []string{`"delay":1`, `"delay":2`, `"dead":true`} {
			r := s.Match("POST queues/q/take?wait=2m&ttl=600", "", 200, "^fails$")
			s.Match("GET queues/q/claims", "", 200, `"id":2,.*"attempts":`+strconv.Itoa(attempt+1))
			s.Match("POST "+r.Claim("q")+"/release", "error=boom", 200, result)
			s.Want("DELETE "+r.Claim("q"), "", 410, "")
		}
		s.Want("GET queues", "", 200, `"name":"q","waiting":0,"claimed":0,"delayed":1,"dead":1,"total":2,"oldest":null`)
		s.Start("queues dead q").Ends(0, `\n2 .* 3/3 .*boom\n`)
		s.Start("queues cat q 2").Ends(0, "^fails$")
		s.Start("queues discard q all").Ends(0, "^Discarded 1 job")
		s.Want("GET queues/q/jobs/2", "", 404, "")
		s.Start("queues delete q").Ends(0, "^Deleted 1 job")
		s.Start("queues delete q").Ends(7, "no queue")

		began := time.Now()
		s.Want("POST queues/q?delay=2", "soon", 201, "")
		s.Match("POST queues/q/take?wait=2m", "", 200, "^soon$")
		if waited := time.Since(began); waited < 2*time.Second {
			t.Errorf("a delay of 2 s ended after %v", waited)
		}
	})
}

func TestQueue_StopsBeforeStoreIsFull(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: []string{"--quota-backend-bytes=33554432"}}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		job, random := make([]byte, 200<<10), rand.NewChaCha8([32]byte{})
		r := cluster.Response{Status: 201}
		for ; r.Status == 201; time.Sleep(10 * time.Millisecond) {
			_, _ = random.Read(job)
			r = s.Send("POST queues/q", string(job))
		}
		if r.Status != 507 || !strings.Contains(r.Body, "auto-compaction") {
			t.Fatalf("%d %s", r.Status, r.Body)
		}
		s.Start("queues").Ends(0, "^Warning: the store uses")
		s.Run("put other users")
		s.Want("DELETE "+s.Want("POST queues/q/take", "", 200, "").Claim("q"), "", 204, "")
	})
}

func TestEnqueue_GivesTheSameDefaultAttemptsByEachRoute(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		u.Run("enqueue q command")
		u.Want("POST queues/q", "route", 201, "")
		u.Want("POST queues/q/jobs", `{"jobs":[{"body":"batch"}]}`, 200, "added")
		_, err := u.Client().Enqueue(t.Context(), "q", []byte("client"), nil)
		cluster.Must(t, err)
		for range 4 {
			u.Want("POST queues/q/take", "", 200, "")
		}
		if claims := u.Send("GET queues/q/claims", "").Body; strings.Count(claims, fmt.Sprintf(`"max_attempts":%d,`, queue.AttemptsDefault)) != 4 {
			t.Errorf("not all jobs have the default: %s", claims)
		}
	})
}

// A server of 0.11.0 gives 5 attempts to a request that names none, and the repetition may reach an upgraded one.
func TestEnqueue_RecognizesARepetitionWithTheFormerDefault(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User().With("Idempotency-Key", "one")
		u.Want("POST queues/q?attempts=5", "job", 201, `"id":1`)
		u.Want("POST queues/q", "job", 200, `"id":1`)
	})
}
