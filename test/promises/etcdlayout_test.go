//go:build process

package promises

import (
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/program"
	"github.com/kvorum/kvorum/test/port"
)

// A member may be replaced while its cluster holds the format, and get a directory with etcd's layout. Version 0.4.0
// must find its data through the links.
func TestEtcdLayout_AllowsARollback(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	release := program.Build(t, program.Releases[position("0.4.0")].Commit)
	first, url := process.Start(t, process.Options{Binary: release}), "http://"+port.Free(t)
	_, err := pb.NewClusterClient(first.Dial(t)).MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{url}})
	must(t, err)
	s := process.Start(t, process.Options{Flags: []string{
		"--name=m2", "--listen-peer-urls=" + url, "--initial-advertise-peer-urls=" + url,
		"--initial-cluster=m1=" + first.PeerURL() + ",m2=" + url, "--initial-cluster-state=existing",
	}})
	if _, err := os.Readlink(filepath.Join(s.DataDir, "table")); err != nil {
		t.Fatalf("the directory does not have etcd's layout: %v", err)
	}
	for i, binary := range []string{release, process.Binary(t)} {
		_, err := pb.NewKVClient(s.Dial(t)).Put(t.Context(), &pb.PutRequest{Key: []byte("key")})
		must(t, err)
		s.Kill()
		s.SetBinary(binary)
		s.Run(t)
		r, err := pb.NewKVClient(s.Dial(t)).Range(t.Context(), &pb.RangeRequest{Key: []byte("key")})
		if err != nil || len(r.Kvs) != 1 || r.Kvs[0].Version != int64(i+1) {
			t.Fatalf("%s returns %v, %v", binary, r, err)
		}
	}
}
