package upstream

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/format/owncluster"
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
		w.Header().Set(owncluster.Header, "1")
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
