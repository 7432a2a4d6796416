package apiclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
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

func TestClient_LogsInAgain(t *testing.T) {
	var logins atomic.Int64
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/session" {
			http.SetCookie(w, &http.Cookie{Name: "kvorum-1", Value: fmt.Sprint("token", logins.Add(1))})
		} else if r.Header.Get("Authorization") != "token2" { // the first has expired
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	c := New(Options{User: "ann", Password: "pw", Endpoints: []Endpoint{server}})
	defer c.Close()
	for range 2 {
		if _, err := c.Do(t.Context(), Request{Path: "ls"}); err != nil || logins.Load() != 2 {
			t.Errorf("%v after %d logins", err, logins.Load())
		}
	}
}
