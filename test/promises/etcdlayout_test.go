package promises

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/program"
)

// A member may be replaced while its cluster holds the format, and get a directory with etcd's layout. Version 0.4.0
// must find its data through the links.
func TestEtcdLayout_AllowsARollback(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := process.Start(t, process.Options{Flags: []string{"--hold-format"}})
	for i, binary := range []string{program.Build(t, program.Releases[position("0.4.0")].Commit), process.Binary(t)} {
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
