//go:build process

package clients

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A script is a rule that needs a server whose responses it chooses, because a fault of a real one would rarely strike the right request.
// Each time that a script waits for is a lower bound, so a busy machine can hide a bug, but cannot fail a correct library.
type script struct {
	name  string
	check func(scripted)
}

var scripts = []script{
	{"a late grant", func(s scripted) { s.checkDeadline("lock", "POST") }},
	{"a late take", func(s scripted) { s.checkDeadline("work", "POST") }},
	{"a late renewal", func(s scripted) { s.checkDeadline("lock", "PUT") }},
	{"a deleted lock", scripted.checkDeletion},
	{"a lock that is gone at its release", func(s scripted) { s.checkRelease("lost", http.StatusGone) }},
	{"a repeated release", func(s scripted) { s.checkRelease("ok", http.StatusServiceUnavailable, http.StatusGone) }},
	{"a block that outlives its renewals", scripted.checkUnrenewedLock},
	{"a limited wait in an outage", scripted.checkWaitInOutage},
	{"a waiter in a long outage", scripted.checkWaiterInLongOutage},
	{"a candidate in a long outage", scripted.checkCandidateInLongOutage},
	{"a stop during a wait", scripted.checkLeavingLine},
	{"a lock without a cluster", scripted.checkLockWithoutCluster},
	{"transient errors", scripted.checkRepetition},
	{"a long wait for a lock", scripted.checkTicket},
	{"an acknowledgement in a long outage", scripted.checkAcknowledgement},
	{"a stop during a take", scripted.checkPendingTake},
	{"a stop while idle", scripted.checkIdleClose},
	{"a stop during a batch", scripted.checkUncertainBatch},
	{"an unhealthy candidate in an outage", scripted.checkRevert},
	{"a start with a cache", scripted.checkStarts},
	{"a subscriber of a lost store", scripted.checkLostFolder},
	{"a stop of a subscriber", scripted.checkSubscriberClose},
	{"the states of a follower", scripted.checkTransitions},
}

// scripted is a driver and its server. The scripts of a language share both, and run at the same time.
type scripted struct {
	driver
	handlers *sync.Map // an http.HandlerFunc for each driver.id
}

func testScripts(t *testing.T, languages []language) {
	concurrently(t, languages, language.String, func(t *testing.T, l language) {
		handlers, ids := new(sync.Map), regexp.MustCompile(l.name+`-\d+`)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // the context of the request then ends with its connection
			if handle, ok := handlers.Load(ids.FindString(r.URL.Path + r.FormValue("key") + r.FormValue("prefix"))); ok {
				handle.(http.HandlerFunc)(w, r)
			}
		}))
		t.Cleanup(server.Close)
		d := startDriver(t, l, cluster.User{}, server.URL, "", t.TempDir())
		concurrently(t, scripts, func(s script) string { return s.name }, func(t *testing.T, s script) { s.check(scripted{d.in(t), handlers}) })
	})
}

// serve sets the handler of the requests that name the script's lock, queue, key or folder.
func (s scripted) serve(handle http.HandlerFunc) { s.handlers.Store(s.id, handle) }

// receive waits for a value from a handler.
func receive[T any](s scripted, what string, values <-chan T) (value T) {
	s.t.Helper()
	select {
	case value = <-values:
	case <-time.After(time.Minute):
		s.t.Fatalf("waited a minute for %s", what)
	}
	return value
}

// offer sends a value unless the channel is full.
func offer[T any](values chan<- T, value T) {
	select {
	case values <- value:
	default:
	}
}

func fail(w http.ResponseWriter, status int) {
	w.WriteHeader(status)
	fmt.Fprint(w, `{"error":"the script fails this request","id":"1"}`)
}

// succeed responds to any request for a key, a lock or a claim. A take gets a job.
func succeed(w http.ResponseWriter, r *http.Request, job string) {
	if path.Base(r.URL.Path) != "take" {
		fmt.Fprint(w, `{"id":"1","fence":"lock:1","waited_ms":0,"revision":1}`)
		return
	}
	for header, value := range map[string]string{"Receipt": "1-10-1", "Job": "1", "Attempt": "1", "Waited-Ms": "0"} {
		w.Header().Set("Kvorum-"+header, value)
	}
	fmt.Fprint(w, job)
}

func isRenewal(r *http.Request) bool { return r.Method == "PUT" && r.FormValue("key") == "" }

// hold starts a lock or a job that never ends.
func (s scripted) hold(command, ttl string) {
	if command == "work" {
		s.send("work", s.id, ttl, "plain")
		s.prints("ran " + s.id)
	} else {
		s.send("lock", s.id, ttl, "", "hold")
		s.prints("holding " + s.id)
	}
}

// checkDeadline delays the response to the first request with a method, and then fails all renewals. The work must stop 3 s before the TTL
// ends, which began when the last successful request arrived.
func (s scripted) checkDeadline(command, lateMethod string) {
	const ttl, reserve, delay = 10 * time.Second, 3 * time.Second, 2 * time.Second
	var (
		mu      sync.Mutex
		began   time.Time // of the TTL
		isLate  bool      // a response has been delayed
		failing bool
	)
	delayed := make(chan struct{})
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		beginsTTL := r.Method == "POST" || isRenewal(r)
		fails, delays := beginsTTL && failing, beginsTTL && r.Method == lateMethod && !isLate
		if beginsTTL && !fails {
			began, isLate = time.Now(), isLate || delays
		}
		mu.Unlock()
		if delays {
			close(delayed)
			time.Sleep(delay)
		}
		if fails {
			fail(w, http.StatusServiceUnavailable)
		} else {
			succeed(w, r, "hold")
		}
	})
	s.hold(command, fmt.Sprint(ttl.Seconds()))
	receive(s, "the late request", delayed)
	mu.Lock()
	failing = true
	deadline := began.Add(ttl - reserve)
	mu.Unlock()
	time.Sleep(time.Until(deadline) + 50*time.Millisecond)
	s.want("lost", "check", s.id)
}

// checkDeletion requires that the holder stops after a rejected renewal, long before its own clock would stop it.
func (s scripted) checkDeletion() {
	rejected := make(chan bool, 1)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if isRenewal(r) {
			fail(w, http.StatusGone)
			offer(rejected, true)
		} else {
			succeed(w, r, "")
		}
	})
	s.hold("lock", "40")
	receive(s, "a renewal", rejected)
	result := "ok"
	for ; strings.HasPrefix(result, "ok"); time.Sleep(200 * time.Millisecond) {
		result = s.send("check", s.id)()
	}
	if !strings.Contains(result, "was deleted") {
		s.t.Errorf("the check yields %s", result)
	}
}

// requireSame requires at least n values in a channel, which are all the same text.
func (s scripted) requireSame(what string, n int, values <-chan string) {
	s.t.Helper()
	var all []string
	for len(values) > 0 {
		all = append(all, <-values)
	}
	if len(all) < n || all[0] == "" || len(slices.Compact(slices.Clone(all))) > 1 {
		s.t.Errorf("the %s are %q", what, all)
	}
}

func (s scripted) checkRepetition() {
	statuses, keys := []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}, make(chan string, 100)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		earlier := len(keys)
		offer(keys, r.Header.Get("Idempotency-Key"))
		if earlier < len(statuses) {
			fail(w, statuses[earlier])
		} else {
			succeed(w, r, "")
		}
	})
	s.want("ok", "put", "/"+s.id, "value", "0")
	s.requireSame("idempotency keys", len(statuses)+1, keys)
}

// checkTicket requires that a waiter keeps its place from one long poll to the next.
func (s scripted) checkTicket() {
	tickets := make(chan string, 100)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "POST" {
			offer(tickets, r.FormValue("ticket"))
		}
		if len(tickets) < 3 {
			fail(w, http.StatusConflict)
		} else {
			succeed(w, r, "")
		}
	})
	s.want("ok", "lock", s.id, "60", "", "plain")
	s.requireSame("tickets", 3, tickets)
}

// checkAcknowledgement requires that a worker repeats its result for longer than other requests. The claim outlasts the outage, so the
// job would otherwise run again.
func (s scripted) checkAcknowledgement() {
	const outage = 37 * time.Second // 30 s for any request, and 5 s for a final one
	began, persisted := sync.OnceValue(time.Now), make(chan bool, 1)
	var isTaken atomic.Bool
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == "POST" && isTaken.Swap(true):
			<-r.Context().Done() // the queue is empty
		case r.Method != "DELETE":
			succeed(w, r, "good")
		case time.Since(began()) < outage:
			fail(w, http.StatusServiceUnavailable)
		default:
			offer(persisted, true)
		}
	})
	s.send("work", s.id, "600", "plain")
	s.prints("ran " + s.id)
	receive(s, "an acknowledgement after the outage", persisted)
}

// checkPendingTake fails the takes of a worker for longer than the retries of one request, and then stops it. The first one may have
// claimed a job, which the worker must ask for and return.
func (s scripted) checkPendingTake() {
	began, keys := sync.OnceValue(time.Now), make(chan string, 1000)
	repeated, interrupted := make(chan bool, 1), make(chan string, 1)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		switch path.Base(r.URL.Path) {
		case "release":
			offer(interrupted, r.FormValue("interrupted"))
		case "take":
			offer(keys, r.Header.Get("Idempotency-Key"))
		}
		if r.FormValue("wait") == "" {
			succeed(w, r, "good")
			return
		}
		fail(w, http.StatusServiceUnavailable)
		if time.Since(began()) > 4*time.Second {
			offer(repeated, true)
		}
	})
	worker := s.another(s.url)
	worker.send("work", s.id, "600", "plain")
	receive(s, "repeated takes", repeated)
	worker.want("ok", "close")
	s.requireSame("idempotency keys", 3, keys)
	if value := receive(s, "the return of the job", interrupted); value != "true" && value != "1" {
		s.t.Errorf("the job is returned with interrupted=%s", value)
	}
}

// checkIdleClose requires that close ends the long polls of a worker and a follower, and then settles the take and withdraws the report.
// The server responds to a poll just before the client would give up, which leaves a busy machine ample time.
func (s scripted) checkIdleClose() {
	polls, settled, withdrawn := make(chan bool, 2), make(chan bool, 1), make(chan bool, 1)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		isTake := path.Base(r.URL.Path) == "take"
		switch {
		case r.FormValue("stopping") != "":
			offer(withdrawn, true)
		case isTake && r.FormValue("wait") == "":
			offer(settled, true)
		case !isTake && r.FormValue("version") == "":
			fmt.Fprint(w, `{"version":"1","candidate":false,"keys":{"value":"good"}}`)
		default:
			offer(polls, true)
			select {
			case <-r.Context().Done():
			case <-time.After(9 * time.Second):
				s.t.Errorf("the client still waits for %s", r.URL.Path)
			}
		}
	})
	idle := s.another(s.url)
	idle.want("ok", "follow", s.folder(), s.id, "plain", "plain")
	idle.want("ok", "work", s.id, "600", "plain")
	receive(s, "a poll", polls)
	receive(s, "the other poll", polls)
	idle.want("ok", "close")
	receive(s, "the last take", settled)
	receive(s, "the withdrawal", withdrawn)
}

// checkUncertainBatch requires that jobs without a response do not count as refused. Their producer would add them again.
func (s scripted) checkUncertainBatch() {
	sent := make(chan bool, 1)
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		fail(w, http.StatusServiceUnavailable)
		offer(sent, true)
	})
	producer := s.another(s.url)
	result := producer.send("many", s.id, "3", "1")
	receive(s, "the batch", sent)
	producer.send("close") // it ends the retries
	if text := result(); !strings.Contains(text, "is uncertain") {
		s.t.Errorf("got %s", text)
	}
}

// checkRevert requires that a program leaves an unhealthy candidate without a response to its report.
func (s scripted) checkRevert() {
	const content = `{"version":"%[1]s","candidate":%[2]t,"keys":{"value":"%[1]s"}}`
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("version") {
		case "":
			fmt.Fprintf(w, content, "good", false)
		case "good":
			fmt.Fprintf(w, content, "sick", true)
		default:
			fail(w, http.StatusServiceUnavailable)
		}
	})
	s.want("ok", "follow", s.folder(), s.id, "plain", "plain")
	s.prints(fmt.Sprintf(`(?s)applied %[1]s sick\n.*applied %[1]s good\n`, s.folder()))
}
