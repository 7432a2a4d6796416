package apiclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/testenv"
)

func serve(t *testing.T, h http.HandlerFunc) Endpoint {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return Endpoint{Network: "tcp", Address: s.Listener.Addr().String()}
}

func TestClient_RepeatsOnlyWhatIsSafe(t *testing.T) {
	down := Endpoint{Network: "unix", Address: t.TempDir() + "/none"}
	leaderless := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	healthy := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "1") })
	for _, q := range []Request{{}, {Method: http.MethodPut, Idempotent: true}, {Method: http.MethodPost}} {
		c := New(Options{Endpoints: []Endpoint{down, leaderless, healthy}})
		defer c.Close()
		n, err := Call[int](t.Context(), c, q)
		if q.Method == http.MethodPost {
			if e := (*Error)(nil); !errors.As(err, &e) || e.Status != http.StatusServiceUnavailable {
				t.Errorf("a POST that may have been executed returns %d, %v", n, err)
			}
			n, err = Call[int](t.Context(), c, q) // the next one begins elsewhere
		}
		if n != 1 || err != nil {
			t.Errorf("%+v: %d, %v", q, n, err)
		}
	}
}

func TestClient_LeavesAServerThatShutsDown(t *testing.T) {
	stopping := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	healthy := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "1") })
	for method, repeated := range map[string]bool{http.MethodGet: true, http.MethodPost: false} {
		c := New(Options{Endpoints: []Endpoint{stopping, healthy}})
		defer c.Close()
		if _, err := Call[int](t.Context(), c, Request{Method: method}); (err == nil) != repeated {
			t.Errorf("%s returns the error %v", method, err)
		}
	}
}

func TestClient_LogsInAgain(t *testing.T) {
	var logins atomic.Int64
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/session" {
			http.SetCookie(w, &http.Cookie{Name: "kvorum-1", Value: fmt.Sprint("token", logins.Add(1))})
		} else if r.Header.Get("Authorization") != "token2" { // the first has expired
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	c := New(Options{Login: kvstore.NewLogin("ann", "pw"), Endpoints: []Endpoint{server}})
	defer c.Close()
	for range 2 {
		if _, err := c.Do(t.Context(), Request{Path: "ls"}); err != nil || logins.Load() != 2 {
			t.Errorf("%v after %d logins", err, logins.Load())
		}
	}
}

func TestClient_ContinuesALongPollWhoseTokenExpires(t *testing.T) {
	testenv.Full(t)
	waits := make(chan time.Duration, 10)
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/session" {
			return
		}
		wait, _ := time.ParseDuration(r.URL.Query().Get("wait"))
		waits <- wait
		if len(waits) <= 2 { // also the token of the second login
			time.Sleep(expiryDelay + time.Millisecond)
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	c := New(Options{Login: kvstore.NewLogin("ann", "pw"), Endpoints: []Endpoint{server}})
	defer c.Close()
	began, query := time.Now(), url.Values{"wait": {"1h"}}
	r, err := c.Do(t.Context(), Request{Method: http.MethodPost, Path: "queues/q/take", Query: query})
	if err != nil || r.Sent.Sub(began) < 2*expiryDelay || query.Get("wait") != "1h" {
		t.Fatalf("%v from an attempt after %v; the query is %v", err, r.Sent.Sub(began), query)
	}
	if first, second, third := <-waits, <-waits, <-waits; second >= first || third >= second || third <= 0 {
		t.Errorf("the attempts wait for %v, %v and %v", first, second, third)
	}
}
