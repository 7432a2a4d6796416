package upstream

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// applying is a member whose reads wait while it is busy.
type applying struct {
	fake
	busy atomic.Bool
}

func (a *applying) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if a.busy.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return a.fake.Range(ctx, r)
}

func TestLastMember_StaysHealthyWhileItIsReady(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	member, calls := &applying{fake: fake{cluster: 1, id: 1}}, grpc.NewServer()
	pb.RegisterKVServer(calls, member)
	var hung atomic.Bool
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" {
			calls.ServeHTTP(w, r)
		} else if hung.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	defer s.Close()
	u, err := New(Options{Endpoints: []string{s.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	healthyAfterProbe := func(busy bool) bool {
		member.busy.Store(busy)
		u.probe(t.Context())
		return u.Health() == nil
	}
	// On a slow machine, a probe may time out for other reasons.
	wait.For(t, "a busy member to stay healthy", func() bool { return healthyAfterProbe(false) && healthyAfterProbe(true) })
	if hung.Store(true); healthyAfterProbe(true) {
		t.Error("a member that is not ready is healthy")
	}
}
