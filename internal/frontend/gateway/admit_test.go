package gateway

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// answers is a connection whose calls succeed.
type responses struct{ grpc.ClientConnInterface }

func (responses) Invoke(context.Context, string, any, any, ...grpc.CallOption) error { return nil }

// TestAdmit_EndsBeforeTheClientReads makes sure that a client that does not read the response
// delays no other.
func TestAdmit_EndsBeforeTheClientReads(t *testing.T) {
	admitted := 0
	refusal := error(nil)
	h, err := New(responses{}, 1<<20, func(_ context.Context, request any) (func(), error) {
		if _, ok := request.(*pb.RangeRequest); !ok {
			t.Errorf("asked for %T", request)
		}
		if refusal != nil {
			return nil, refusal
		}
		admitted++
		return func() { admitted-- }, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	w := &checked{httptest.NewRecorder(), func() {
		if admitted != 0 {
			t.Errorf("%d are admitted while the client reads", admitted)
		}
	}}
	ask := func() int {
		w.ResponseRecorder = httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`)))
		return w.Code
	}
	if code := ask(); code != http.StatusOK || w.Body.Len() == 0 {
		t.Errorf("%d %s", code, w.Body)
	}
	refusal = errors.New("no")
	if code := ask(); code == http.StatusOK || admitted != 0 {
		t.Errorf("%d, %d admitted", code, admitted)
	}
}

type checked struct {
	*httptest.ResponseRecorder
	check func()
}

func (c *checked) Write(p []byte) (int, error) {
	c.check()
	return c.ResponseRecorder.Write(p)
}
