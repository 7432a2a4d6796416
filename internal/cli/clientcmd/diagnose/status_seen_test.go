package diagnose

import (
	"context"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// timeout is generous, for a busy machine.
const timeout = 2 * time.Minute

type statusServer struct {
	pb.UnimplementedMaintenanceServer
	cluster, leader uint64
	history         byte
	source          string // of a standby
	promoted        bool
}

type followServer struct {
	followpb.UnimplementedFollowServer
	of statusServer
}

func (s followServer) Status(context.Context, *followpb.StatusRequest) (*followpb.StatusResponse, error) {
	return &followpb.StatusResponse{Source: s.of.source, Promoted: s.of.promoted}, nil
}

func (s statusServer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	r := &pb.StatusResponse{Header: &pb.ResponseHeader{ClusterId: s.cluster}, Leader: s.leader}
	lineage.AddToStatus(r, lineage.Lineage{ID: lineage.ID{s.history}, Origin: lineage.Bootstrapped})
	return r, nil
}

func TestStatus_ComparesTheConfiguredEndpoints(t *testing.T) {
	serve := func(s statusServer) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		pb.RegisterMaintenanceServer(server, s)
		followpb.RegisterFollowServer(server, followServer{of: s})
		go server.Serve(l)
		t.Cleanup(server.Stop)
		return l.Addr().String()
	}
	first := serve(statusServer{cluster: 1, leader: 1, history: 1})
	for name, tt := range map[string]struct {
		other statusServer
		want  string
	}{
		"agrees":          {statusServer{cluster: 1, leader: 1, history: 1}, "healthy"},
		"older version":   {statusServer{cluster: 1, leader: 1}, "healthy"},
		"another cluster": {statusServer{cluster: 2, leader: 2, history: 2}, "several-clusters"},
		"another leader":  {statusServer{cluster: 1, leader: 2}, "split"},
		"another history": {statusServer{cluster: 1, leader: 1, history: 2}, "split"},

		"its standby":               {statusServer{cluster: 2, leader: 2, source: "http://" + first}, "healthy"},
		"a standby by another name": {statusServer{cluster: 2, leader: 2, source: serve(statusServer{cluster: 1})}, "healthy"},
		"the standby of a third":    {statusServer{cluster: 2, leader: 2, source: serve(statusServer{cluster: 3})}, "several-clusters"},
		"a promotion by force":      {statusServer{cluster: 2, leader: 2, source: first, promoted: true}, "several-clusters"},
	} {
		cfg := clientv3.Config{Endpoints: []string{first, serve(tt.other)}}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &cli.App{}
			a.DialTimeout, a.CommandTimeout = timeout, timeout
			members := []memberStatus{{Role: "leader", Endpoint: first}} // the first one does not list the other
			if v := overrule(t.Context(), a, cfg, health.Verdict{ID: "healthy"}, members); v.ID != tt.want {
				t.Errorf("%+v", v)
			}
		})
	}
}
