package router

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// idleStreams confirms each stream, and keeps it open.
type idleStreams struct {
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
}

func (idleStreams) Watch(s pb.Watch_WatchServer) error {
	err := s.Send(&pb.WatchResponse{})
	<-s.Context().Done()
	return err
}

func (idleStreams) LeaseKeepAlive(s pb.Lease_LeaseKeepAliveServer) error {
	err := s.Send(&pb.LeaseKeepAliveResponse{})
	<-s.Context().Done()
	return err
}

func TestLanes_KeepAReserveForUrgentRoutes(t *testing.T) {
	pipe, server := rpc.NewPipe(), rpc.New(rpc.Options{HeldBytesMax: 4 << 20, Metrics: new(metric.Registry)})
	pb.RegisterWatchServer(server, idleStreams{})
	pb.RegisterLeaseServer(server, idleStreams{})
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() { _ = server.Serve(pipe) })
	defer server.Stop()
	lanes, err := ConnectLanes(pipe)
	if err != nil {
		t.Fatal(err)
	}
	defer lanes.Close()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watch := func(r *route.Request) (any, error) {
		s, err := r.Store.Watch.Watch(ctx)
		if err == nil {
			_, err = s.Recv()
		}
		return nil, err
	}
	keepAlive := func(r *route.Request) (any, error) {
		s, err := r.Store.Lease.LeaseKeepAlive(ctx)
		if err == nil {
			_, err = s.Recv()
		}
		return nil, err
	}
	handler := Router{Conn: lanes, Routes: []route.Route{
		{Pattern: "PUT /waiting", Serve: watch},
		{Pattern: "PUT /ordinary", Serve: keepAlive},
		{Pattern: "PUT /urgent", Serve: keepAlive, Urgent: true},
	}}.Handler()

	// Each kind of request opens streams until it is rejected.
	for _, path := range []string{"/waiting", "/ordinary", "/urgent"} {
		served := 0
		for ; served < 1000; served++ {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest(http.MethodPut, path, nil))
			if w.Code != http.StatusNoContent {
				break
			}
		}
		if served < 10 || served == 1000 {
			t.Errorf("%s is served %d times", path, served)
		}
	}
}

type fixedKV struct{ pb.UnimplementedKVServer }

func (fixedKV) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	return &pb.PutResponse{}, nil
}

func TestLanes_UnaryCallsOfRoutesNeedNoPipe(t *testing.T) {
	pipe, server := rpc.NewPipe(), rpc.New(rpc.Options{})
	pipe.Close()
	pb.RegisterKVServer(server, fixedKV{})
	defer server.Stop()
	lanes, err := ConnectLanes(pipe)
	if err != nil {
		t.Fatal(err)
	}
	defer lanes.Close()
	lanes.CallDirectly(server)

	put := func(r *route.Request) (any, error) { return r.Once().Put(r.Context(), &pb.PutRequest{}) }
	for _, urgent := range []bool{false, true} {
		handler := Router{Conn: lanes, Routes: []route.Route{{Pattern: "PUT /key", Serve: put, Urgent: urgent}}}.Handler()
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodPut, "/key", nil))
		if w.Code != http.StatusOK {
			t.Errorf("urgent %v: %d %s", urgent, w.Code, w.Body)
		}
	}
}
