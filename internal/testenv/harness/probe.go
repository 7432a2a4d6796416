package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// Redial is for connections to a server that may not listen yet. It retries soon, but gives each attempt enough time.
var Redial = grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second},
	MinConnectTimeout: 20 * time.Second,
})

// Serves returns nil once linearizable reads succeed, and the server has finished the writes that follow its start: etcd
// stores the cluster version (since 3.6), and kvorum the name of the member.
func Serves(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("ready")}, grpc.WaitForReady(true))
	if err != nil && strings.Contains(err.Error(), "user name is empty") {
		return nil // it serves, but only users
	}
	if err != nil {
		return err
	}

	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	stored, running := minor(status.StorageVersion), minor(status.Version)
	if stored != running && (stored != "" || running >= "3.6") {
		return fmt.Errorf("its storage version is %q, not %q", stored, running)
	}

	list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.ID == status.Header.MemberId && m.Name == "" }) {
		return errors.New("it has not published its name")
	}
	return nil
}

// minor returns the first two numbers of a version.
func minor(version string) string {
	parts := strings.SplitN(version, ".", 3)
	return strings.Join(parts[:min(2, len(parts))], ".")
}
