package clientcmd

import (
	"bytes"
	"crypto/sha256"
	"net"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// slowSnapshots sends a whole snapshot to the second client while the first one waits, and then fails the first one.
type slowSnapshots struct {
	pb.UnimplementedMaintenanceServer
	clients        chan int
	waits, release chan struct{}
}

func (s *slowSnapshots) Snapshot(_ *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	n := <-s.clients
	content := bytes.Repeat([]byte{byte('0' + n)}, 3<<20) // more than the client buffers
	if n == 1 {
		if err := stream.Send(&pb.SnapshotResponse{Blob: content}); err != nil {
			return err
		}
		close(s.waits)
		<-s.release
		if err := stream.Send(&pb.SnapshotResponse{Blob: content}); err != nil {
			return err
		}
		return status.Error(codes.Unavailable, "the member stops")
	}
	hash := sha256.Sum256(content)
	return stream.Send(&pb.SnapshotResponse{Blob: append(content, hash[:]...)})
}

// A job that takes longer than its interval must not destroy the backup that the next one has saved.
func TestSnapshotSave_TwoToOneName(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &slowSnapshots{clients: make(chan int, 2), waits: make(chan struct{}), release: make(chan struct{})}
	s.clients <- 1
	s.clients <- 2
	server := grpc.NewServer()
	pb.RegisterMaintenanceServer(server, s)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	file := filepath.Join(t.TempDir(), "backup.db")
	save := func() int {
		code, _, _ := runCommand("kvorum", "", "snapshot", "save", file, "--endpoints="+listener.Addr().String())
		return code
	}
	first := make(chan int)
	go func() { first <- save() }()
	<-s.waits
	if code := save(); code != 0 {
		t.Errorf("the second one ends with %d", code)
	}
	saved, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	close(s.release)
	if code := <-first; code == 0 {
		t.Error("the first one succeeds")
	}
	if now, err := os.ReadFile(file); err != nil || !bytes.Equal(now, saved) {
		t.Errorf("the first one has changed the file of the second one: %v", err)
	}
	if all, err := os.ReadDir(filepath.Dir(file)); err != nil || len(all) != 1 {
		t.Errorf("left: %v, %v", all, err)
	}
}
