package upstream

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// serveHTTP starts a member that passes all requests other than gRPC to a handler.
func serveHTTP(t *testing.T, handler http.HandlerFunc) (url string) {
	calls := grpc.NewServer()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			calls.ServeHTTP(w, r)
		} else {
			handler(w, r)
		}
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

func TestHTTP_DoesNotResendABodyThatAForeignMemberHasRead(t *testing.T) {
	var rejected, truncated atomic.Int64
	foreign := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		rejected.Add(1)
		w.Header().Set(extension.ClusterHeader, "1")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	own := serveHTTP(t, func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); string(body) != "value" {
			truncated.Add(1)
		}
	})
	u, err := New(Options{Endpoints: []string{foreign, own}})
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()

	for i := 0; rejected.Load() == 0; i++ {
		if i == 100 {
			t.Fatal("no request has reached the foreign member")
		}
		// The body has no length, so that the transport would not notice that it is incomplete.
		request, response := httptest.NewRequest(http.MethodPut, "/api/v1/kv?key=k", io.MultiReader(strings.NewReader("value"))), httptest.NewRecorder()
		u.HTTP().ServeHTTP(response, request)
		if rejected.Load() > 0 && response.Code != http.StatusServiceUnavailable {
			t.Errorf("the rejected request has status %d", response.Code)
		}
	}
	if truncated.Load() > 0 {
		t.Error("a member has received the request without its body")
	}
}

// Package listen accounts for a body in steps of 64 KiB. The last read of these bodies completes a step.
func TestHTTP_ForwardsLargeBodies(t *testing.T) {
	member := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	})
	u, err := New(Options{Endpoints: []string{member}})
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()

	for _, size := range []int{64 << 10, 2 << 20} {
		// Like the body of a real request, it returns io.EOF together with its last bytes.
		body := iotest.DataErrReader(strings.NewReader(strings.Repeat("x", size)))
		request, response := httptest.NewRequest(http.MethodPost, "/api/v1/plan", body), httptest.NewRecorder()
		request.ContentLength = int64(size)
		new(listen.HTTP).Handler(u.HTTP()).ServeHTTP(response, request)
		if response.Code != http.StatusOK || response.Body.String() != fmt.Sprint(size) {
			t.Errorf("%d bytes: status %d: %s", size, response.Code, response.Body)
		}
	}
}
