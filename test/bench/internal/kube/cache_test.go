package kube

import (
	"bytes"
	"compress/flate"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/testenv/load"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// quietStore holds pods that never change, and logs the requests for them. Its revision is 7 for lists and 9 for
// gets, as if other resources had changed in between, so only a progress request makes a cache current.
type quietStore struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pods     int
	noStream bool

	mu  sync.Mutex
	log []string
}

func (s *quietStore) logf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log = append(s.log, fmt.Sprintf(format, args...))
}

// requests returns the log, without repetitions.
func (s *quietStore) requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Compact(slices.Clone(s.log))
}

func (s *quietStore) page(method string, r *pb.RangeRequest) *pb.RangeResponse {
	response := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 7}}
	for i := range s.pods {
		if key := pods.from(i); key >= string(r.Key) {
			response.Count++
			if response.More = r.Limit > 0 && response.Count > r.Limit; !response.More {
				response.Kvs = append(response.Kvs, &mvccpb.KeyValue{Key: []byte(key)})
			}
		}
	}
	s.logf("%s %d at %d", method, len(response.Kvs), r.Revision)
	return response
}

func (s *quietStore) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if r.RangeEnd != nil {
		return s.page("range", r), nil
	}
	s.logf("revision")
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}}, nil
}

func (s *quietStore) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	if s.noStream {
		return s.UnimplementedKVServer.RangeStream(r, stream)
	}
	last := s.page("stream", r)
	first := &pb.RangeResponse{Kvs: last.Kvs}
	last.Kvs = nil
	if err := stream.Send(&pb.RangeStreamResponse{RangeResponse: first}); err != nil {
		return err
	}
	return stream.Send(&pb.RangeStreamResponse{RangeResponse: last})
}

func (s *quietStore) Watch(stream pb.Watch_WatchServer) error {
	for {
		request, err := stream.Recv()
		if err != nil {
			return err
		}
		create := request.GetCreateRequest()
		if create != nil {
			s.logf("watch from %d, previous %t", create.StartRevision, create.PrevKv)
		} else if request.GetProgressRequest() != nil {
			s.logf("progress")
		}
		if err := stream.Send(&pb.WatchResponse{Created: create != nil, Header: &pb.ResponseHeader{Revision: 9}}); err != nil {
			return err
		}
	}
}

// cache returns a cache of the store's pods that is not yet filled.
func (s *quietStore) cache(t *testing.T, model Model) *cache {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := listener.Addr().String()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, s)
	pb.RegisterWatchServer(server, s)
	c := newCache(pods, model, client, load.Options{Addr: addr})
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(listener) })
	running.Go(func() { c.requestProgress(t.Context()) })
	t.Cleanup(func() {
		if err := c.stop(); err != nil {
			t.Error(err)
		}
		client.Close()
		server.Stop()
		running.Wait()
	})
	return c
}

func TestCache_SendsTheRequestsOfAnAPIServer(t *testing.T) {
	for _, c := range []struct {
		minor    int
		noStream bool
		want     []string // for a restart and a comparison
	}{
		{37, false, []string{"stream 10001 at 0", "watch from 8, previous true", "revision", "progress", "stream 10000 at 9", "stream 1 at 9"}},
		{38, false, []string{"stream 10001 at 0", "watch from 8, previous false", "revision", "progress", "stream 10000 at 9", "stream 1 at 9"}},
		{38, true, []string{"range 10000 at 0", "range 1 at 7", "watch from 8, previous false", "revision", "progress", "range 10000 at 9", "range 1 at 9"}},
	} {
		s := &quietStore{pods: pageSize + 1, noStream: c.noStream}
		cache := s.cache(t, Model{Minor: c.minor})
		if err := cache.restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := cache.compare(t.Context()); err != nil {
			t.Fatal(err)
		}
		// On a slow machine, a repeated progress request may arrive after the first page.
		var got []string
		for _, request := range s.requests() {
			if request != "progress" || !slices.Contains(got, request) {
				got = append(got, request)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("1.%d sent %q, want %q", c.minor, got, c.want)
		}
	}
}

func TestTraffic_GetsWaitForTheCacheIn138WithoutEncryption(t *testing.T) {
	for model, want := range map[Model]bool{{Minor: 37}: false, {Minor: 38}: true, {Minor: 38, Encrypted: true}: false} {
		tr, _ := podTraffic(t)
		tr.step.model, tr.cache = model, (&quietStore{}).cache(t, model)
		c := &caller{traffic: tr, object: &object{stage: slices.Index(replacePod, get), revision: 1}, due: time.Now()}
		asksForRevision := func() bool {
			_, request := c.request(0)
			return string(request.(*pb.RangeRequest).Key) == pods.prefix
		}
		if asksForRevision() {
			t.Errorf("%+v: a cache that is not filled serves a get", model)
		}
		if err := tr.cache.watch(t.Context(), 7); err != nil {
			t.Fatal(err)
		}
		if got := asksForRevision(); got != want {
			t.Fatalf("%+v: the cache serves the get: %t", model, got)
		}
		if !want {
			continue
		}
		if err := c.checkGet([]byte{0x0a, 2, 0x18, 9}); err != nil { // only a header with revision 9
			t.Fatal(err)
		}
		wait.For(t, "the read from the cache", func() bool {
			tr.cache.mu.Lock()
			defer tr.cache.mu.Unlock()
			return tr.cache.mu.reads.Count() == 1 && tr.cache.mu.revision == 9
		})
	}
}

func TestModel_OnlyEncryptedObjectsDoNotCompress(t *testing.T) {
	for _, r := range resources {
		for _, model := range []Model{{Encrypted: true}, {}} {
			var compressed bytes.Buffer
			w, _ := flate.NewWriter(&compressed, flate.BestSpeed) // the level is valid
			value := model.value(r)
			w.Write(value)
			w.Close()
			if len(value) != r.bytes || (compressed.Len() >= r.bytes) != model.Encrypted {
				t.Errorf("%s, %+v: %d bytes compress to %d", r.prefix, model, len(value), compressed.Len())
			}
		}
	}
}
