//go:build process

package clients

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The libraries deliberately differ from package client in these points of its queues and writes:
//
//   - Work returns the rejection of a take. A library's worker has no caller to return it to, so it logs it and tries again.
//   - Enqueue retries for a minute. A library retries each write for 30 s, because the proxy already moves it between members.
//   - The default TTL of a claim is 30 s. The libraries use the 10 s of their locks, so that one rule says how often to call a check.
//   - EnqueueAll validates all jobs before it adds any. A library leaves the ranges of the options to the server, and reports each job.
//   - Transactions and leases have no methods. Conditions, fences and TTLs cover single keys, and call sends any other request.

// checkJobOptions also requires that the defaults are the server's.
func checkJobOptions(d driver) {
	first := d.want("ok", "job", d.id, "3600", "1", "first")
	if again := d.want("ok", "job", d.id, "0", "1", "first"); again != first {
		d.t.Errorf("the jobs %s and %s have the same ID", first, again)
	}
	d.admin.Want("GET queues/"+d.id, "", 200, `"waiting":0,"claimed":0,"delayed":1,`)

	d.want("ok", "job", d.id, "0", "7", "second")
	d.want("ok", "many", d.id, "3", "9")
	for range 3 {
		d.admin.Want("POST queues/"+d.id+"/take?ttl=1h", "", 200, "")
	}
	attempts := fmt.Sprintf(`"max_attempts":7,.*"max_attempts":%d,.*"max_attempts":9,`, queue.AttemptsDefault)
	d.admin.Match("GET queues/"+d.id+"/claims", "", 200, attempts)
}

// startForgetfulRelay returns the URL of a relay that loses the first response with a status. It also removes idempotency keys, as a
// cutover forgets them.
func startForgetfulRelay(d driver, status int) string {
	target, err := url.Parse(d.url)
	cluster.Must(d.t, err)
	var isLost atomic.Bool
	server := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Header.Del("Idempotency-Key")
		},
		ModifyResponse: func(r *http.Response) error {
			if r.StatusCode == status && !isLost.Swap(true) {
				r.StatusCode = http.StatusGatewayTimeout
			}
			return nil
		},
	})
	d.t.Cleanup(server.Close)
	return server.URL
}

func checkRepeatedEnqueue(d driver) {
	if number := d.another(startForgetfulRelay(d, http.StatusCreated)).want("ok", "enqueue", d.id); number != "1" {
		d.t.Errorf("the job has the number %s", number)
	}
	d.admin.Want("GET queues/"+d.id, "", 200, `"total":1,`)
}

// checkCancelJob tries a job in each state.
func checkCancelJob(d driver) {
	take := func() string { return d.admin.Want("POST queues/"+d.id+"/take?ttl=1h", "", 200, "").Claim(d.id) }
	finished, claimed, dead, retried := d.enqueue("a", 1), d.enqueue("b", 1), d.enqueue("c", 1), d.enqueue("d", 2)
	d.admin.Want("DELETE "+take(), "", 204, "")
	take()
	d.admin.Want("POST "+take()+"/release", "", 200, `"dead":true`)
	d.admin.Want("POST "+take()+"/release?delay=1h", "", 200, `"dead":false`)
	waiting, delayed := d.enqueue("e", 1), d.want("ok", "job", d.id, "3600", "1", "f")

	d.says("ok false", "cancel-job", d.id, finished)
	d.says("ok false", "cancel-job", d.id+"-unused", waiting)
	for number, text := range map[string]string{claimed: "a worker has taken it", dead: "is dead"} {
		if got := d.want("rejected", "cancel-job", d.id, number); !strings.Contains(got, text) {
			d.t.Errorf("got %s, want %s", got, text)
		}
	}
	d.want("invalid", "cancel-job", "", waiting)
	d.says("must be the number of a job", "cancel-job", d.id, "-1")
	if d.name == "python" || d.name == "node" { // in the others, it does not compile
		d.want("invalid", "cancel-job", d.id, `"`+waiting+`"`)
	}
	for _, number := range []string{waiting, delayed, retried} {
		d.says("ok true", "cancel-job", d.id, number)
		d.says("ok false", "cancel-job", d.id, number)
	}
	d.admin.Want("GET queues/"+d.id, "", 200, `"waiting":0,"claimed":1,"delayed":0,"dead":1,`)
}

// checkRepeatedCancel loses the first response, and removes the idempotency key. The repetition then finds no job, which must not
// be taken for a job that a worker has finished.
func checkRepeatedCancel(d driver) {
	d.another(startForgetfulRelay(d, http.StatusOK)).says(mayBeApplied, "cancel-job", d.id, d.enqueue("job", 1))
	d.admin.Want("GET queues/"+d.id, "", 200, `"waiting":0,`)
}

// checkFailures lets the last job back off twice, by when the backoff of an earlier one would have ended too.
func checkFailures(d driver) {
	permanent, later := d.enqueue("permanent", 5), d.enqueue("later", 5)
	last := d.enqueue("fail", 3)
	d.send("work", d.id, "10", "plain")
	d.prints(fmt.Sprintf(`(?s)ran %[1]s permanent .*ran %[1]s later .*ran %[1]s fail `, d.id))
	for _, number := range []string{permanent, last} {
		d.prints(fmt.Sprintf(`job %[2]s .*is dead; to retry it: kvorum queues retry %[1]s %[2]s\n`, d.id, number))
	}
	if d.name != "go" { // it shares its log with the command
		d.prints(fmt.Sprintf("attempt 2 of job %s of queues/%s failed", last, d.id))
	}
	d.admin.Want("GET queues/"+d.id, "", 200, `"waiting":0,"claimed":0,"delayed":1,"dead":2,`)
	d.admin.Match("GET queues/"+d.id+"/dead", "", 200, `"attempts":1,"max_attempts":5,[^}]*cannot send[^}]*no such address[^}]*status 550`)
	if n := d.count("ran " + d.id + " later " + later); n != 1 {
		d.t.Errorf("the job with a delay of an hour has run %d times", n)
	}
}

// checkTimeout has a job that stops when it must, and one that hangs. The first then reports a permanent failure, which must not count.
func checkTimeout(d driver) {
	d.want("invalid", "work", d.id, "10", "plain", "-1", "0")
	d.enqueue("wait", 2)
	d.enqueue("hold", 1)
	d.enqueue("good", 1)
	d.send("work", d.id, "3600", "plain", "0.5", "0")
	d.prints("ran " + d.id + " good")
	d.admin.AwaitMatch("GET queues/"+d.id+"/dead", `"attempts":2,[^}]*timed out after.*timed out after[^}]*still running`)
}

// checkFinishWait closes a client with two running jobs. One has time to finish, and needs a lock for that. The other has too little.
func checkFinishWait(d driver) {
	d.want("invalid", "work", d.id, "10", "plain", "", "-1")
	d = d.another(d.url)
	hurried := d.in(d.t)
	d.enqueue("wait", 1)
	d.enqueue("good", 1)
	hurried.enqueue("wait", 1)
	d.send("work", d.id, "3600", "plain", "", "3600")
	d.send("work", hurried.id, "3600", "plain", "", "0.5")
	d.prints("ran " + d.id + " wait")
	d.prints("ran " + hurried.id + " wait")

	d.want("ok", "instance", d.id, "a", "127.0.0.1:1", "100", "none")
	d.awaitInstances(`"id":"a"`)
	d.setValue("good")
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	d.awaitReport(current)

	closed := d.send("close")
	d.admin.Await("GET services/"+d.id+"?all", `"instances":[]`)
	d.setValue("sick") // the stop may be what fails a health check, so the report is withdrawn instead
	d.admin.Await("GET machines?prefix="+d.folder(), `"machines":[]`)
	d.admin.Await("GET queues/"+hurried.id, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
	d.want("ok", "check", d.id)
	d.want("ok", "finish", d.id)
	if result := closed(); !strings.HasPrefix(result, "ok") {
		d.t.Errorf("close yields %s", result)
	}
	d.admin.Want("GET kv?key=/"+d.id, "", 200, "fenced")
	d.admin.Await("GET queues/"+d.id, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
	if d.count("ran ") != 2 {
		d.t.Error("a job has started after the stop")
	}
}

// checkFinishAtExit ends a program without close. Its job must run until its timeout, instead of being interrupted or abandoned.
func checkFinishAtExit(d driver) {
	d = d.another(d.url)
	d.enqueue("wait", 1)
	d.send("work", d.id, "3600", "plain", "1", "3600")
	d.prints("ran " + d.id + " wait")
	d.send("end", "return")
	d.child.Ends(0, "")
	d.admin.Want("GET queues/"+d.id+"/dead", "", 200, "timed out after")
}

// testMailWorkers runs the workers that the guide prints, each on a queue of its own.
func testMailWorkers(t *testing.T, in installation) {
	c := cluster.Start(t, cluster.Options{Proxy: true})
	sources := map[string]string{}
	for _, file := range printedFile.FindAllStringSubmatch(read(t, "../../docs/guides/languages.md"), -1) {
		sources[file[2]] = file[1]
	}
	files := map[string]string{"python": "mail.py", "node": "mail.mjs", "java": "Mail.java"}
	concurrently(t, in.languages(), language.String, func(t *testing.T, l language) {
		admin, path := c.Admin().In(t), "queues/"+l.name
		for _, address := range []string{"nobody", "full@example.com", "ann@example.com"} {
			admin.Want("POST "+path, address, 201, "")
		}
		name := `"` + l.name + `"`
		source := strings.NewReplacer("http://127.0.0.1:23790", c.Proxy.URL, `"mail"`, name, `'mail'`, name).Replace(sources[files[l.name]])
		worker := cluster.Launch(t, l.command(string(in), cluster.WriteFile(t, string(in), files[l.name], source)))
		worker.Prints("sent to ann@example.com")
		worker.Signal(syscall.SIGTERM)
		worker.Ends(l.exitCode, "")
		admin.Match("GET "+path, "", 200, `"claimed":0,"delayed":[12],"dead":1,`) // the program's own job may have become due
	})
}
