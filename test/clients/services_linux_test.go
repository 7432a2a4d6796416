//go:build process

package clients

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The rules of this file cover what package client documents for Register and Resolve. The libraries lack the following:
//
//   - A default ID and host. A library reaches only its local proxy, so it does not know the address that other machines can use.
//   - An error for a rejected first heartbeat. Their register never waits; testMissingGrants checks the log instead.
//   - SetHealth. The health check can return a variable.
//   - Keeping the instance for the first of two processes with one ID. Processes may share an instance, so they only log a conflict.
//   - Pick, and the weights and metadata in the result of Resolve. They return addresses, which keeps the polls of a large service
//     small. call returns the rest.
//   - The end of an unused list. They promise that only the first call of resolve waits or fails.

func (d driver) awaitInstances(pattern string) {
	d.t.Helper()
	d.admin.AwaitMatch("GET services/"+d.id+"?all", pattern)
}

func (d driver) awaitResolved(want string, tags ...string) {
	d.t.Helper()
	wait.For(d.t, fmt.Sprintf("the addresses %q for the tags %q", want, tags), func() bool {
		return d.want("ok", append([]string{"resolve", d.id}, tags...)...) == want
	})
}

func checkWeightAndMeta(d driver) {
	d.want("ok", "register", d.id, "a", "127.0.0.1:1")
	d.want("ok", "instance", d.id, "b", "127.0.0.1:2", "65535", "none", "zone", "a=é &b", "empty", "")
	d.awaitInstances(`"weight":100,.*"weight":65535,"tags":\[\],"meta":\{"empty":"","zone":"a=é (&|\\u0026)b"\}`)

	invalid := [][]string{{"-1"}, {"65536"}, {"1", "zone", "two\nlines"}, {"1", "zone", strings.Repeat("é", 513)}}
	if d.name != "go" { // its zero selects the default, and it does not send pairs as KEY=VALUE
		invalid = append(invalid, []string{"0"}, []string{"1", "a=b", "c"}, []string{"1", "", "c"})
	}
	for _, args := range invalid {
		d.want("invalid", append([]string{"instance", d.id, "c", "127.0.0.1:3", args[0], "none"}, args[1:]...)...)
	}
}

func checkInstanceHealth(d driver) {
	const passing = `"status":"passing"`
	d.want("ok", "health", d.id, "throw")
	d.want("ok", "instance", d.id, "a", "127.0.0.1:1", "100", "plain")
	d.awaitInstances(`"status":"failing","reason":"[^"]*the disk is full"`)
	d.awaitResolved("")
	for state, reason := range map[string]string{"false": returnedFalse, "hang": "has not returned within 1.5"} {
		d.want("ok", "health", d.id, "good")
		d.awaitInstances(passing)
		d.want("ok", "health", d.id, state)
		d.awaitInstances(`"status":"failing","reason":"[^"]*` + reason)
	}
	d.want("ok", "health", d.id, "good")
	d.awaitInstances(passing)
}

// checkAsynchronousHealth requires that a future which fails is not taken for a result that passes.
func checkAsynchronousHealth(d driver) {
	d.want("ok", "health", d.id, "false")
	d.want("ok", "instance", d.id, "a", "127.0.0.1:1", "100", "future")
	d.awaitInstances(returnedFalse)
}

func checkWithdrawal(d driver) {
	for _, id := range []string{"a", "b"} {
		d.want("ok", "instance", d.id, id, "127.0.0.1:1", "100", "none")
	}
	d.awaitInstances(`"id":"a".*"id":"b"`)
	const onlyB = `"instances":\[\{"id":"b","status":"passing"[^{]*\{\}[^{]*$`
	for range 2 { // closing twice is harmless
		d.want("ok", "withdraw", d.id, "a")
		d.admin.Match("GET services/"+d.id+"?all", "", 200, onlyB)
	}
	d.want("ok", "instance", d.id, "a", "127.0.0.1:2", "100", "none")
	d.awaitResolved("127.0.0.1:2 127.0.0.1:1")
}

func checkResolveByTag(d driver) {
	register := func(id, query string) { d.admin.Want("PUT services/"+d.id+"/"+id+"?ttl=1h&"+query, "", 200, "") }
	register("a", "addr=10.0.0.1:1&tag=v2&tag=zone+a")
	register("b", "addr=10.0.0.2:1&tag=v2")
	register("c", "addr=10.0.0.3:1&tag=v2&failing=sick")
	d.awaitResolved("10.0.0.1:1 10.0.0.2:1")
	d.awaitResolved("10.0.0.1:1", "zone a", "v2")
	d.awaitResolved("", "v3")
	register("b", "addr=10.0.0.2:1&tag=v3")
	d.awaitResolved("10.0.0.2:1", "v3")
}

func checkTwoAddresses(d driver) {
	d.want("ok", "instance", d.id, "a", "127.0.0.1:1", "100", "none")
	d.awaitInstances("127.0.0.1:1")
	d.admin.Want("PUT services/"+d.id+"/a?ttl=1h&addr=127.0.0.1:2", "", 200, "replaced")
	d.prints(d.id + `/a: replaced .*127\.0\.0\.1:2`)
}

// testStops sends SIGTERM to each recipe, and delays each withdrawal of a listed instance until the shop has served a request.
func testStops(t *testing.T, in installation, programs, express string) {
	c := cluster.Start(t, cluster.Options{})
	root := c.Admin()
	root.Run("put " + shopFolder + "greeting Hello")
	member, err := url.Parse(c.Members[0].URL)
	cluster.Must(t, err)
	forwarder := &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(member) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	visitor := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Second}
	for _, r := range recipes {
		if !slices.Contains([]string{"fastapi", "flask", "express", "java"}, r.machine) {
			continue
		}
		var s *shop
		isListed := func() bool { return strings.Contains(root.Send("GET services/shop?format=text", "").Body, s.addr) }
		serves := func() bool {
			response, err := visitor.Get("http://" + s.addr)
			return err == nil && response.Body.Close() == nil
		}
		var withdrawing sync.Mutex
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
			if request.Method == http.MethodDelete && strings.Contains(request.URL.Path, "/services/") {
				withdrawing.Lock()
				defer withdrawing.Unlock()
				for isListed() && !serves() {
					if !pause.For(request.Context(), 50*time.Millisecond) {
						t.Errorf("%s has stopped serving before its withdrawal", s)
						return
					}
				}
			}
			forwarder.ServeHTTP(w, request)
		}))
		t.Cleanup(proxy.Close)
		s = newShop(t, r, in, []string{
			"PROXY=" + proxy.URL, "PATH=" + programs + ":" + os.Getenv("PATH"), "PYTHONPATH=" + in.path("site-packages"), "NODE_PATH=" + express,
			"JAVA_TOOL_OPTIONS=" + quickStart,
		})
		s.start()
		wait.For(t, "the start of "+s.String(), func() bool { return isListed() && serves() })
		// A worker of uvicorn that gets the signal during its start still runs the lifespan, but never serves.
		wait.For(t, "all workers of "+s.String(), func() bool {
			return r.machine != "fastapi" || strings.Count(s.server.Output(), "Application startup complete") == 2
		})
		s.server.Signal(syscall.SIGTERM)
		s.server.ExitCode()
		root.Want("GET services/shop?all", "", 200, `"instances":[]`)
	}
}
