package upstream

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/testenv/leak"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestMain(m *testing.M) { leak.Main(m) }

func TestAddresses(t *testing.T) {
	for _, c := range []struct {
		endpoint string
		secure   bool
		want     string
	}{
		{"10.0.0.1:2379", false, "http://10.0.0.1:2379"},
		{"10.0.0.1:2379", true, "https://10.0.0.1:2379"},
		{" http://m1:2379/", true, "http://m1:2379"},
		{"unix:m1", false, "unix://m1"},
		{"unixs:///run/m1", false, "unixs:///run/m1"},
	} {
		got, err := addresses([]string{c.endpoint, c.endpoint}, c.secure)
		if err != nil || fmt.Sprint(got) != fmt.Sprint([]string{c.want}) {
			t.Errorf("%q: %v, %v", c.endpoint, got, err)
		}
	}
	for _, bad := range []string{"10.0.0.1", "ftp://m1:2379", "http://", "", "a b:1"} {
		if got, err := addresses([]string{bad}, false); err == nil {
			t.Errorf("%q: %v", bad, got)
		}
	}
}

// fake is a member of a cluster.
type fake struct {
	pb.UnimplementedKVServer
	pb.UnimplementedClusterServer
	cluster, id uint64
	urls        []string // client URLs in its member list
	replicaURL  string   // the one among them that belongs to a read replica
	lost        atomic.Bool
	asked       atomic.Int64
	removed     atomic.Int64 // the number of members at the end of urls that have been removed
}

func (f *fake) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if string(r.Key) != "health" {
		f.asked.Add(1)
	}
	if f.lost.Load() {
		return nil, status.Error(codes.Unavailable, "etcdserver: no leader")
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{ClusterId: f.cluster, MemberId: f.id, Revision: 5}}, nil
}

func (f *fake) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	r := &pb.MemberListResponse{}
	for i, url := range f.urls[:len(f.urls)-int(f.removed.Load())] {
		r.Members = append(r.Members, &pb.Member{ID: uint64(i + 1), ClientURLs: []string{url}})
		if url == f.replicaURL {
			commandpb.MarkReplica(r.Members[i])
		}
	}
	return r, nil
}

func (f *fake) serve(t *testing.T) (url string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, f)
	pb.RegisterClusterServer(server, f)
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return "http://" + l.Addr().String()
}

func run(t *testing.T, o Options) *Upstream {
	t.Helper()
	o.ProbeInterval = 10 * time.Millisecond
	if o.SyncInterval == 0 {
		o.SyncInterval = 20 * time.Millisecond
	}
	u, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		u.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
		u.Close()
	})
	return u
}

func (u *Upstream) healthyMembers() (n int) {
	for _, m := range u.Members() {
		if m.Healthy {
			n++
		}
	}
	return n
}

func ask(t *testing.T, u *Upstream, times int) {
	t.Helper()
	for range times {
		if _, err := pb.NewKVClient(u).Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}); err != nil {
			t.Fatal(err)
		}
	}
}

// Advertised addresses are used once their member has shown that it belongs to
// the cluster.
func TestForeignMembers_AreNotUsed(t *testing.T) {
	first, second, unknown := &fake{cluster: 1, id: 1}, &fake{cluster: 1, id: 2}, &fake{cluster: 9, id: 3}
	given := first.serve(t)
	first.urls = []string{given, second.serve(t), unknown.serve(t)}
	second.urls = first.urls
	u := run(t, Options{Endpoints: []string{given}})
	wait.For(t, "two members", func() bool { return u.healthyMembers() == 2 })
	ask(t, u, 20)
	if a, b, c := first.asked.Load(), second.asked.Load(), unknown.asked.Load(); a < 4 || b < 4 || c != 0 {
		t.Errorf("%d, %d calls, and %d at the foreign member", a, b, c)
	}
}

// No call succeeds while the endpoints are excluded, so no pause may lie between the two checks.
func TestReplacedCluster_IsAdoptedAtOnce(t *testing.T) {
	member := &fake{cluster: 2, id: 1}
	u, err := New(Options{Endpoints: []string{member.serve(t)}})
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	u.cluster.Store(1)
	u.probe(t.Context())
	if u.Health() != nil || u.cluster.Load() != 2 {
		t.Errorf("the proxy uses the cluster %d: %v", u.cluster.Load(), u.Health())
	}
}

// A member without a quorum receives no calls, and its streams end.
func TestUnhealthyMember_IsNotUsed(t *testing.T) {
	first, second := &fake{cluster: 1, id: 1}, &fake{cluster: 1, id: 2}
	u := run(t, Options{Endpoints: []string{first.serve(t), second.serve(t)}, SyncInterval: -1})
	wait.For(t, "two members", func() bool { return u.healthyMembers() == 2 })
	first.lost.Store(true)
	wait.For(t, "one to be missed", func() bool { return u.healthyMembers() == 1 })
	before := first.asked.Load()
	ask(t, u, 10)
	if n := first.asked.Load() - before; n != 0 {
		t.Errorf("%d calls", n)
	}
	second.lost.Store(true)
	wait.For(t, "a reason", func() bool {
		err := u.Health()
		return err != nil && strings.Count(err.Error(), "etcdserver: no leader") == 2
	})
	// If no member is healthy, a configured one explains the failure.
	if _, err := pb.NewKVClient(u).Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}); status.Convert(err).Message() != "etcdserver: no leader" {
		t.Errorf("received %v", err)
	}
	first.lost.Store(false)
	wait.For(t, "one to come back", func() bool { return u.healthyMembers() == 1 })
	ask(t, u, 10)
}

func TestReplicas_AreNotDiscovered(t *testing.T) {
	first, second, replica := &fake{cluster: 1, id: 1}, &fake{cluster: 1, id: 2}, &fake{cluster: 1, id: 3}
	urls := []string{first.serve(t), second.serve(t), replica.serve(t)}
	for _, f := range []*fake{first, second} {
		f.urls, f.replicaURL = urls, urls[2]
	}
	u := run(t, Options{Endpoints: urls[:1]})
	wait.For(t, "the second voter", func() bool { return u.healthyMembers() >= 2 })
	if all := u.Members(); len(all) != 2 {
		t.Errorf("the proxy uses %v", all)
	}
}

func TestLastDiscoveredMember_IsForgottenAfterItsRemoval(t *testing.T) {
	first, second := &fake{cluster: 1, id: 1}, &fake{cluster: 1, id: 2}
	urls := []string{first.serve(t), second.serve(t)}
	first.urls, second.urls = urls, urls
	u := run(t, Options{Endpoints: urls[:1]})
	wait.For(t, "two members", func() bool { return u.healthyMembers() == 2 })
	first.removed.Store(1)
	second.lost.Store(true)
	wait.For(t, "one member", func() bool { return len(u.Members()) == 1 })
}

func TestUpstream_WithoutMembers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	u := run(t, Options{Endpoints: []string{l.Addr().String()}, ConnectTimeout: 50 * time.Millisecond})
	if _, err := pb.NewKVClient(u).Put(t.Context(), &pb.PutRequest{Key: []byte("a")}); err != failover.ErrUnavailable {
		t.Errorf("received %v", err)
	}
}

func TestLookup_ReplacesEndpoints(t *testing.T) {
	first, second := &fake{cluster: 1, id: 1}, &fake{cluster: 1, id: 2}
	urls := []string{first.serve(t), second.serve(t)}
	var turn atomic.Int64
	u := run(t, Options{SyncInterval: 10 * time.Millisecond, Lookup: func(context.Context) ([]string, error) {
		return urls[turn.Load() : turn.Load()+1], nil
	}})
	for i, url := range urls {
		turn.Store(int64(i))
		wait.For(t, url, func() bool {
			all := u.Members()
			return len(all) == 1 && all[0].Address == url && all[0].Healthy
		})
		ask(t, u, 1)
	}
}
