//go:build process

package clients

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const mayBeApplied = "may have been applied"

// says requires that the result of a command contains a text.
func (d driver) says(text string, words ...string) {
	d.t.Helper()
	if got := d.send(words...)(); !strings.Contains(got, text) {
		d.t.Errorf("%q: got %s, want %s", words, got, text)
	}
}

// checkUncertainWrites requires that a write is reported as rejected only if no attempt can have been applied.
func checkUncertainWrites(d driver) {
	statuses := make(chan int, 2)
	var isExceeded atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		select {
		case status := <-statuses:
			w.WriteHeader(status)
		default:
			isExceeded.Store(true)
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	defer server.Close()
	other := d.another(server.URL)

	// On a busy machine, an attempt may time out before the library reads its status, and the library is then right to repeat it. So a
	// case starts over if it exceeds its statuses. A library that repeats rejections exceeds them each time.
	expect := func(kind, text string, words []string, attempts ...int) {
		d.t.Helper()
		for range 3 {
			for _, status := range attempts {
				statuses <- status
			}
			got := other.send(words...)()
			if isExceeded.Swap(false) {
				continue
			}
			if !strings.HasPrefix(got, kind) || !strings.Contains(got, text) {
				d.t.Errorf("%q after the statuses %d: got %s, want %s %s", words, attempts, got, kind, text)
			}
			return
		}
		d.t.Errorf("%q after the statuses %d: a rejected request was repeated", words, attempts)
	}
	many := []string{"many", d.id, "3", "1"}
	writes := [][]string{
		{"put", "/a", "x", "0"}, {"put", "/a", "x", "0", "l:1"}, {"delete", "/a", "1"}, {"call", "PUT", "kv", "/a"},
		{"enqueue", d.id}, {"cancel-job", d.id, "1"},
	}
	for _, status := range []int{403, 501, 507} {
		expect("", "the first that is refused", many, status)
		for _, write := range writes {
			expect("rejected", "", write, status)
		}
	}
	for _, status := range []int{408, 499, 500, 503, 520} {
		expect("", "the first that is uncertain", many, status, 403)
		for _, write := range writes {
			expect("other", mayBeApplied, write, status, 412)
		}
	}
	expect("rejected", "", []string{"call", "GET", "kv", "/a"}, 520, 403)
	expect("rejected", "", []string{"cancel-job", d.id, "1"}, 404) // a server without the route says nothing about the job
}

// checkCancelledWrite cancels a write during its first attempt, which then fails. A repetition could overwrite a later write.
func checkCancelledWrite(d driver) {
	var attempts atomic.Int64
	ctx, failAttempt := context.WithCancel(d.t.Context())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		attempts.Add(1)
		<-ctx.Done()
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	defer failAttempt()
	other := d.another(server.URL)
	result := other.send("cancellable", "/a")
	wait.For(d.t, "the first attempt", func() bool { return attempts.Load() > 0 })
	other.want("ok", "cancel")
	if got := result(); !strings.HasPrefix(got, "other ") {
		d.t.Errorf("got %s", got)
	}
	before := attempts.Load() // on a busy machine, the first attempt may have timed out
	failAttempt()
	time.Sleep(time.Second) // no event marks the absence of an attempt
	if attempts.Load() > before {
		d.t.Error("the write was repeated after its cancellation")
	}
}

// checkRepeatedFencedWrite replaces the first response to each write, as a balancer does after its timeout.
func checkRepeatedFencedWrite(d driver) {
	target, err := url.Parse(d.url)
	cluster.Must(d.t, err)
	beforeLoss := make(chan func(), 1)
	relay := httputil.NewSingleHostReverseProxy(target)
	relay.ModifyResponse = func(r *http.Response) error {
		select {
		case act := <-beforeLoss:
			act()
			r.StatusCode = http.StatusRequestTimeout
		default:
		}
		return nil
	}
	server := httptest.NewServer(relay)
	defer server.Close()
	other, key := d.another(server.URL), "/"+d.id
	grant := d.admin.Want("POST locks/"+d.id+"?ttl=1h", "", 200, "")
	fence := grant.Field("fence")

	beforeLoss <- func() {}
	revision := other.want("ok", "put", key, "a", "0", fence)
	d.says("ok a "+revision, "entry", key)
	beforeLoss <- func() {}
	other.want("rejected", "put", key, "b", "0", fence)
	beforeLoss <- func() {}
	other.want("conflict", "put", key, "b", "0")

	// Without the lock, the server cannot look up the first outcome.
	beforeLoss <- func() { d.admin.Send("DELETE locks/"+d.id+"/"+grant.Field("id"), "") }
	if text := other.want("other", "put", key, "c", revision, fence); !strings.Contains(text, mayBeApplied) {
		d.t.Errorf("got %s", text)
	}
	d.says("ok c ", "entry", key)
}

// checkSwapAcrossRestore gives each attempt a key of its own, so that the cluster recognizes no repetition, as after a restore. A
// repetition then conflicts with its first attempt. Only within the known scope does a conflict prove that no attempt was applied.
func checkSwapAcrossRestore(d driver) {
	target, err := url.Parse(d.url)
	cluster.Must(d.t, err)
	var losesResponse, isRestored atomic.Bool
	server := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Header.Set("Idempotency-Key", rand.Text())
		},
		ModifyResponse: func(r *http.Response) error {
			if losesResponse.Swap(false) {
				r.StatusCode, r.Header = http.StatusGatewayTimeout, http.Header{}
			} else if isRestored.Load() {
				r.Header.Set(extension.ScopeHeader, "restored")
			}
			return nil
		},
	})
	defer server.Close()
	other := d.another(server.URL)
	swap := func(key string) []string {
		losesResponse.Store(true)
		return []string{"put", d.folder() + key, "value", "0"}
	}
	other.says(mayBeApplied, swap("a")...) // it knows no scope yet
	other.want("conflict", swap("a")...)
	isRestored.Store(true)
	other.says(mayBeApplied, swap("b")...)
}

// checkInvalidJob requires the index of a job in the call, although it is not in the first request.
func checkInvalidJob(d driver) { d.says("jobs[550]", "many", d.id, "551", "5000") }

// checkBinary requires that bytes are never replaced, and that each error names the variant that delivers them.
func checkBinary(d driver) {
	const compressed = "\x1f\x8b\x08\xff"
	key := "/" + d.id
	d.admin.Want("PUT kv?key="+key, compressed, 200, "")
	d.says(map[string]string{"python": "omit encoding", "node": "binary: true", "java": "use getBytes"}[d.name], "get", key)
	if d.name != "python" { // its other methods deliver bytes
		d.says(map[string]string{"node": "binary: true", "java": "use bytes()"}[d.name], "entry", key)
		d.says(map[string]string{"node": "its body", "java": "byte[]"}[d.name], "call", "GET", "kv", key)
		d.enqueue(compressed, 1)
		d.send("work", d.id, "10", "plain")
		d.admin.AwaitMatch("GET queues/"+d.id+"/dead", "not UTF-8.*(binary: true|workBytes)")
	}
	d.admin.Want("PUT kv?key="+key, "\ufffd", 200, "") // the replacement character is text
	d.want("ok", "get", key)
}

func checkUnknownOption(d driver) {
	d.says("jobId", "enqueue", d.id, "jobId")
	if number := d.enqueue("first", 1); number != "1" {
		d.t.Errorf("the call has added a job, so the next one has the number %s", number)
	}
}

// checkSignatures gives each method of Node an unknown option, options that are not an object, and a surplus argument.
func checkSignatures(d driver) {
	refuses := func(text, method, arguments string) {
		d.t.Helper()
		if got := d.want("invalid", "invoke", method, "["+arguments+"]"); !strings.Contains(got, text) {
			d.t.Errorf("%s(%s): got %s, want %s", method, arguments, got, text)
		}
	}
	for method, count := range map[string]int{
		"call": 3, "get": 1, "entry": 1, "put": 2, "delete": 1, "enqueue": 2, "follow": 5, "register": 3, "resolve": 1, "lock": 2, "work": 2,
		"getFolder": 1, "subscribe": 2, "campaign": 3, "leader": 1, "cancelJob": 2,
	} {
		required := strings.Repeat(fmt.Sprintf("%q,", d.id), count)
		refuses("if_revision", method, required+`{"if_revision":0}`)
		refuses("must be an object", method, required+"7")
		refuses("too many arguments", method, required+"{},7")
	}
	refuses("too many arguments", "enqueueAll", `"q",["a"],{"delay":60}`)
	refuses("jobs[1] has no option", "enqueueAll", `"q",["a",{"body":"b","jobId":"1"}]`)
	refuses("too many arguments", "close", "30")
}
