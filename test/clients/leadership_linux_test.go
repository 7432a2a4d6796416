//go:build process

package clients

import (
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// ends requires a kind of result from a command that send has started.
func (d driver) ends(kind string, result func() string) {
	d.t.Helper()
	if got := result(); !strings.HasPrefix(got, kind) {
		d.t.Errorf("got %s, want %s", got, kind)
	}
}

// firstOf returns the ID of the first entry in the list "holders" or "waiters" of the driver's lock.
func (d driver) firstOf(list string) string {
	d.t.Helper()
	pattern := `"` + list + `":\[\{[^}]*"id":"(\w+)"`
	return regexp.MustCompile(pattern).FindStringSubmatch(d.admin.Match("GET locks/"+d.id, "", 200, pattern).Body)[1]
}

// checkElection lets the command, the driver and etcd's client lead in the order of their requests.
func checkElection(d driver) {
	requireLeader := func(want string) {
		d.t.Helper()
		if got := d.want("ok", "leader", d.id); got != want {
			d.t.Errorf("the leader is %q, want %q", got, want)
		}
	}
	requireLeader("none")
	command := d.admin.Start("elect " + d.id + " command")
	command.Prints("command")
	requireLeader("command")
	d.want("busy", "campaign", d.id, "3600", "0", "library")

	const value = "10.0.0.7:80/a&b"
	led := d.send("campaign", d.id, "3600", "", value)
	d.admin.Await("GET locks/"+d.id, `"waiting":1`)
	session, err := concurrency.NewSession(d.admin.Etcd())
	cluster.Must(d.t, err)
	defer session.Close()
	election, elected := concurrency.NewElection(session, d.id), make(chan error, 1)
	ctx := cluster.Within(d.t)
	go func() { elected <- election.Campaign(ctx, "etcd") }()
	d.admin.Await("GET locks/"+d.id, `"waiting":2`)

	command.Stop()
	d.prints("holding " + d.id)
	requireLeader(value)
	d.admin.Exits(0, "granted with TTL(3600s)", "lease timetolive "+d.firstOf("holders"))
	if r, err := concurrency.NewElection(session, d.id).Leader(ctx); err != nil || string(r.Kvs[0].Value) != value {
		d.t.Errorf("etcd's client finds the leader %v: %v", r, err)
	}
	d.want("ok", "finish", d.id)
	d.ends("ok", led)
	cluster.Must(d.t, <-elected)
	requireLeader("etcd")

	if d.name != "go" { // its strings may have any bytes
		cluster.Must(d.t, election.Proclaim(ctx, "\xff"))
		d.want("invalid", "leader", d.id)
	}
	cluster.Must(d.t, election.Resign(ctx))
	d.admin.Want("PUT kv?key="+d.id+"/foreign", "blocks", 200, "")
	requireLeader("none")
}

// checkMinHold starts a job in one process after it has ended in another.
func checkMinHold(d driver) {
	first := d.another(d.url)
	first.want("ok", "leader", d.id) // the first request of a process may be too slow for a single attempt
	held := first.send("once", d.id, "3600", "good")
	first.prints("ran " + d.id)
	d.want("busy", "once", d.id, "3600", "good")

	// close frees the lock early, and ends a wait.
	waited := first.send("lock", d.id, "3600", "", "plain")
	d.admin.Await("GET locks/"+d.id, `"waiting":1`)
	first.send("close") // in Java, it finds the threads of these two calls
	first.ends("ok", held)
	first.ends("closed", waited)
	d.admin.Want("GET locks/"+d.id, "", 200, `"holders":[]`)

	for _, job := range []string{"good", "fail"} {
		began := time.Now()
		result := d.send("once", d.id, "1.5", job)()
		if took := time.Since(began); took < seconds("1.5") || strings.Contains(result, "the job fails") != (job == "fail") {
			d.t.Errorf("the job %s has ended after %v with %s", job, took, result)
		}
		d.admin.Want("GET locks/"+d.id, "", 200, `"holders":[]`)
	}

	d = d.in(d.t)
	held = d.send("once", d.id, "3600", "good")
	d.prints("ran " + d.id)
	d.admin.Want("DELETE locks/"+d.id+"/"+d.firstOf("holders"), "", 204, "")
	d.ends("lost", held)
}

// checkLostPlace removes a waiter, as an outage does that outlasts its TTL. The waiter must join the line again.
func checkLostPlace(d driver) {
	holder := d.admin.Want("POST locks/"+d.id+"?ttl=1h", "", 200, "").Field("id")
	result := d.send("lock", d.id, "60", "", "plain")
	d.admin.Await("GET locks/"+d.id, `"waiting":1`)
	d.admin.Want("DELETE locks/"+d.id+"/"+d.firstOf("waiters"), "", 204, "")
	d.admin.Await("GET locks/"+d.id, `"waiting":1`)
	d.admin.Want("DELETE locks/"+d.id+"/"+holder, "", 204, "")
	d.ends("ok", result)
}

// failLong fails the requests for a lock for longer than the retries of other requests, after some that report another holder.
func (s scripted) failLong(busy int64) {
	const outage = 32 * time.Second
	began := sync.OnceValue(time.Now)
	var requests atomic.Int64
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case requests.Add(1) <= busy:
			fail(w, http.StatusConflict)
		case time.Since(began()) < outage:
			fail(w, http.StatusServiceUnavailable)
		default:
			succeed(w, r, "")
		}
	})
}

func (s scripted) checkWaiterInLongOutage() {
	s.failLong(1)
	result := s.send("lock", s.id, "600", "", "plain")
	s.prints("still waiting for a lock.*" + s.id)
	s.ends("ok", result)
}

func (s scripted) checkCandidateInLongOutage() {
	s.failLong(0)
	s.send("campaign", s.id, "600", "", "value")
	s.prints("still waiting for a lock.*" + s.id)
	s.prints("holding " + s.id)
}

// checkLeavingLine fails the first request with which a closing waiter asks for its ID. Its entry would then get the lock, and keep
// it until the end of its TTL.
func (s scripted) checkLeavingLine() {
	waits, removed := make(chan bool, 1), make(chan bool, 1)
	var hasFailed atomic.Bool
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		wait, _ := time.ParseDuration(r.FormValue("wait")) // without one, it is 0
		switch {
		case r.Method == "DELETE":
			offer(removed, true)
		case wait > 0:
			offer(waits, true)
			<-r.Context().Done()
		case !hasFailed.Swap(true):
			fail(w, http.StatusServiceUnavailable)
		default:
			fail(w, http.StatusConflict)
		}
	})
	waiter := s.another(s.url)
	waiter.send("lock", s.id, "600", "", "plain")
	receive(s, "the wait", waits)
	waiter.send("close")
	receive(s, "the removal of the waiter", removed)
}

// checkLockWithoutCluster requires that the runs of a cron job do not pile up during an outage.
func (s scripted) checkLockWithoutCluster() {
	began := make(chan bool, 1)
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		offer(began, true)
		fail(w, http.StatusServiceUnavailable)
	})
	result := s.send("lock", s.id, "600", "", "plain")
	receive(s, "a request", began)
	s.ends("other", result)
}
