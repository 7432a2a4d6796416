package queues

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testBatches is part of the test of each setting. It uses the empty queue mail, and deletes it.
func testBatches(t *testing.T, u cluster.User) {
	jobs := []client.NewJob{{Body: []byte("a")}, {Body: []byte("b")}, {Body: []byte("again")}, {}}
	jobs[1].IdempotencyKey, jobs[2].IdempotencyKey, jobs[3].Delay = "once", "once", time.Hour
	results, err := u.Client().EnqueueAll(cluster.Within(t), "mail", jobs)
	if got := fmt.Sprint(results, err); got != "[{added 1 <nil>} {added 2 <nil>} {duplicate 2 <nil>} {added 3 <nil>}] <nil>" {
		t.Errorf("EnqueueAll returns %s", got)
	}
	u.Want("GET queues/mail", "", 200, `"waiting":2,"claimed":0,"delayed":1`)
	u.Want("GET queues/mail/jobs/2", "", 200, "b")
	u.Want("DELETE queues/mail", "", 200, "")
}

func numbered(count int) (jobs []client.NewJob) {
	for i := range count {
		jobs = append(jobs, client.NewJob{Body: fmt.Append(nil, i+1)})
	}
	return jobs
}

func TestBatch_KeepsItsOrderAcrossChangesOfLeader(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Distant: true}, func(t *testing.T, c *cluster.Cluster) {
		const count = 3000
		u, done := c.User(), make(chan []client.Enqueued)
		producer := u.Client()
		go func() {
			results, err := producer.EnqueueAll(t.Context(), "q", numbered(count))
			if err != nil {
				t.Error(err)
			}
			done <- results
		}()
		for range 2 {
			leader := c.Leader()
			time.Sleep(100 * time.Millisecond)
			leader.Kill()
			leader.Start()
		}
		for i, r := range <-done {
			if r.Status != client.JobAdded || r.ID != int64(i+1) {
				t.Fatalf("job %d: %+v", i+1, r)
			}
		}
		u.Want("GET queues/q", "", 200, fmt.Sprintf(`"total":%d,`, count))
		u.Want("GET queues/q/jobs/2999", "", 200, "2999")
	})
}

func TestBatch_IsOneEntryAndCanBeRepeated(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		u := c.Proxy.User()
		const request, applied = "POST queues/q/jobs", "etcd_server_proposals_applied_total"
		body := `{"jobs":[` + strings.Repeat(`{"body":"x"},`, 499) + `{"body_base64":"/w==","attempts":1}]}`
		before := c.Total(applied)
		u.With("Idempotency-Key", "k").Want(request, body, 200, `{"status":"added","id":500}]`)
		if entries := c.Total(applied) - before; entries > 2 { // the leader may record the time
			t.Errorf("the request has taken %v entries", entries)
		}
		u.With("Idempotency-Key", "k").Want(request, body, 200, `[{"status":"duplicate","id":1},{"status":"duplicate","id":2}`)
		if got := u.Send("GET queues/q/jobs/500", "").Body; got != "\xff" {
			t.Errorf("the last job is %q", got)
		}

		u.Match(request, `{"jobs":[{"max_length":501},{"max_length":501},{}]}`, 200, `"id":501},{"status":"refused","error":".* is full.*"id":502}`)
		u.Want(request, `{"jobs":[{},`+body[len(`{"jobs":[`):], 413, "500 jobs")
		u.Want(request, `{"jobs":[{},{"attempts":-1}]}`, 400, "jobs[1] is invalid: attempts")
		u.Want(request, `{"jobs":[{"body":"`+strings.Repeat("x", 256<<10+1)+`"}]}`, 413, "jobs[0]")
		u.Want(request, strings.Repeat(" ", 4<<20)+body, 413, "split it")
		u.Want(request, `{"jobs":[{"delay_seconds":9223372036854775807}]}`, 400, "delay")
		u.Want(request, `{"jobs":[]}`, 400, "empty")
		u.Want(request, `{"jobs":[{"id":""}]}`, 400, "id must not be empty")
		u.Want(request, `{"jobs":[{}]}`+"\n"+`{"jobs":[{}]}`, 400, "more than one value")
		u.Want(request, `{"jobs":[{"delay_seconds":60.5,"id":null}]}`+"\n", 200, `"id":503`)
		u.Match("GET queues/q", "", 200, `"delayed":1,.*"total":503,`)
	})
}

func TestBatch_IsAdmittedByItsTotalSize(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		u.Run("quota set /kvorum/queues/q/ --keys 100")
		known := client.NewJob{EnqueueOptions: client.EnqueueOptions{IdempotencyKey: "known"}}
		cluster.Must(t, cluster.ErrorOf(u.Client().EnqueueAll(t.Context(), "q", []client.NewJob{known})))
		results, err := u.Client().EnqueueAll(t.Context(), "q", append(numbered(60), known))
		if err == nil || results[0].Status != client.JobRefused || results[60].Status != client.JobDuplicate {
			t.Errorf("a batch beyond the quota returns %v: %v", results, err)
		}
		u.Want("GET queues/q", "", 200, `"total":1,`)

		large := client.NewJob{Body: bytes.Repeat([]byte("x"), 256<<10)}
		cluster.Must(t, cluster.ErrorOf(u.Client().EnqueueAll(t.Context(), "large", []client.NewJob{large, large, large, large, large, large, large})))
		if results, err := u.Client().EnqueueAll(t.Context(), "large", []client.NewJob{{}, {Body: append(large.Body, 'x')}}); err == nil || results != nil {
			t.Errorf("an invalid job returns %v: %v", results, err)
		}
		u.Want("GET queues/large", "", 200, `"total":7,`)
	})
}

func TestBatch_IsUncertainWithoutAQuorum(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		producer := c.User().Client()
		cluster.Must(t, cluster.ErrorOf(producer.EnqueueAll(t.Context(), "q", numbered(1))))
		for _, m := range c.Others(c.Leader()) {
			m.Kill()
		}
		results, err := producer.EnqueueAll(t.Context(), "q", numbered(501))
		if err == nil || results[499].Status != client.JobUncertain || results[500].Status != client.JobRefused {
			t.Errorf("the results end with %v: %v", results[499:], err)
		}
	})
}

func TestEnqueueLines_AddsEachLineAndSaysWhereItStopped(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		u.WithInput("\uFEFFa\r\n\r\n b \n\xff").Start("enqueue q --lines").Ends(0, "^1\n2\n3\n$")
		for i, want := range []string{"a", " b ", "\xff"} {
			if got := u.Send(fmt.Sprint("GET queues/q/jobs/", i+1), "").Body; got != want {
				t.Errorf("job %d is %q, want %q", i+1, got, want)
			}
		}
		input := u.WithInput(strings.Repeat("job\n", 1200))
		input.Start("enqueue many --lines --id run --max-length 700").Ends(1, "(?s)line 701: .*is full.*700 jobs are enqueued")
		input.Start("enqueue many --lines --id run").Ends(0, "\n1200\nSkipped 700 lines ")
		u.Want("GET queues/many", "", 200, `"total":1200,`)

		u.WithInput("a\n"+strings.Repeat("x", 1<<20)).Start("enqueue long --lines").Ends(128, "(?s)line 2 is longer.*1 job is enqueued")
		u.WithInput("\n").Start("enqueue none --lines").Ends(128, "no job")
	})
}

func TestEnqueueLines_ReadsSavedListsOrNamesTheCause(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		for name, input := range map[string]string{
			"joined": "\uFEFFa\r\n\uFEFFb\r\n", "doubled": "a\r\r\nb\r\r\n",
			"utf16le": "\xff\xfea\x00\r\x00\n\x00b\x00", "utf16be": "\xfe\xff\x00a\x00\n\x00b",
		} {
			u.WithInput(input).Start("enqueue --lines", name).Ends(0, "^1\n2\n$")
			u.Match("GET queues/"+name+"/jobs/1", "", 200, "^a$")
			u.Match("GET queues/"+name+"/jobs/2", "", 200, "^b$")
		}
		for input, cause := range map[string]string{
			"a\rb\r": "carriage return", "a\x00b\x00": "NUL", "a\x00\n\x00b\x00\n\x00": "UTF-16", "a\uFEFFb\n": "byte order mark",
			strings.Repeat("a\r", 1<<20): "carriage return",
		} {
			u.WithInput(input).Start("enqueue none --lines").Ends(128, "^Error: line 1 contains .*"+cause)
		}
	})
}

func TestEnqueueLines_SkipsOnlyTheLinesOfAnEarlierRun(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u, line := c.User(), "enqueue q --lines --id "+strings.Repeat("i", 255)
		u.WithInput("a\na\nb\n").Start(line+"1").Ends(0, "^1\n2\n3\n$")
		u.WithInput("a\nc\nd\n").Start(line+"1").Ends(0, "^1\n4\n5\nSkipped 1 line ")
		u.WithInput("a\n").Start(line+"2").Ends(0, "^6\n$")
	})
}

func TestEnqueue_TakesNoJobForAPassword(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		for _, line := range []string{"enqueue q --user ann --lines", "enqueue q --user ann"} {
			u.WithInput("a\nb\n").Start(line).Ends(128, "KVORUM_PASSWORD")
		}
		c.EnableUsers(map[string][]string{"ann": {"readwrite --queue q"}})
		u.WithInput(cluster.Password+"\na\nb\n").Start("enqueue q --user ann --lines").Ends(0, "^1\n2\n$")
	})
}

// The lines are too large for one request, so each is sent alone, as at etcd.
func TestEnqueueLines_AddsNothingAfterARefusedLine(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--max-request-bytes=50000"}}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		u.WithInput(strings.Repeat("small\n"+strings.Repeat("x", 100_000)+"\n", 2)).Start("enqueue q --lines").Ends(1, "(?s)line 2: .*1 job is enqueued")
		u.Want("GET queues/q", "", 200, `"total":1,`)
	})
}

func TestEnqueueLines_OmitsALineThatAnInterruptHasCutShort(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		command := u.WithInput("delete /data/tmp\ndelete /data/").Start("enqueue q --lines")
		command.Prints("1\n")
		time.Sleep(50 * time.Millisecond)
		command.Signal(os.Interrupt)
		command.Ends(1, "1 job is enqueued")
		u.Want("GET queues/q", "", 200, `"total":1,`)
	})
}
