package diagnose

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// startedMember is the gRPC API of a member with the ID 2 that knows its leader.
type startedMember struct {
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
}

func (startedMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Members: []*pb.Member{{ID: 2}}}, nil
}

func (startedMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: &pb.ResponseHeader{MemberId: 2}, Leader: 1}, nil
}

func TestStatus_AsksAgainAboutAMemberThatHasJustStarted(t *testing.T) {
	t.Parallel()
	services := grpc.NewServer()
	pb.RegisterClusterServer(services, startedMember{})
	pb.RegisterMaintenanceServer(services, startedMember{})
	var reports atomic.Int32
	member := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/cluster") {
			services.ServeHTTP(w, r)
			return
		}
		n := reports.Add(1)
		fmt.Fprintf(w, `{"status": {"title": "report %d"}, "members": [{"id": "2", "answers": %t}]}`, n, n > 1)
	}))
	member.Config.Protocols = new(http.Protocols)
	member.Config.Protocols.SetHTTP1(true)
	member.Config.Protocols.SetUnencryptedHTTP2(true)
	member.Start()
	defer member.Close()

	cmd := new(cobra.Command)
	cmd.SetContext(t.Context())
	// Only the first report counts the member as down, so the second call needs just one.
	for _, want := range []string{"report 2", "report 3"} {
		status, err := currentStatus(patientApp(), cmd, clientv3.Config{Endpoints: []string{member.URL}})
		if err != nil || status.Status.Title != want {
			t.Errorf("verdict %+v, error %v, want %q", status.Status, err, want)
		}
	}
}
