//go:build process

package hostile

import (
	"bytes"
	"fmt"
	"math"
	"os/exec"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// Concurrent large ranges arrive intact through a proxy. There are 16 of 100 MB each, and the proxy must
// need no more memory for them than the member.
func TestLargeRanges_TakeNoMoreMemoryInAProxy(t *testing.T) {
	testenv.Campaign(t)
	const keys, readers = 100, 16
	value := func(i int) []byte { return bytes.Repeat([]byte{byte(i), 1, 2, 3, 4}, 200_000) }
	member := process.Start(t, process.Options{})
	direct := pb.NewKVClient(member.Dial(t))
	for i := range keys {
		if _, err := direct.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "/a/%03d", i), Value: value(i)}); err != nil {
			t.Fatal(err)
		}
	}
	readAll := func(address, prefix string) {
		var reads sync.WaitGroup
		for range readers {
			conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.WaitForReady(true)))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			kv := pb.NewKVClient(conn)
			wait.For(t, address, func() bool {
				_, err := kv.Range(t.Context(), &pb.RangeRequest{Key: folder})
				return err == nil
			})
			reads.Go(func() {
				r, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte(prefix + "/"), RangeEnd: []byte(prefix + "0")})
				if len(r.GetKvs()) != keys {
					t.Errorf("%d of %d keys: %v", len(r.GetKvs()), keys, err)
				}
				for i, pair := range r.GetKvs() {
					if string(pair.Key) != fmt.Sprintf("%s/%03d", prefix, i) || !bytes.Equal(pair.Value, value(i)) {
						t.Errorf("pair %d, with the key %q, is wrong", i, pair.Key)
					}
				}
			})
		}
		reads.Wait()
	}
	throughProxy := func(namespace, prefix string) (peak int) {
		address := port.Free(t)
		proxy := launch.Start(t, exec.Command(process.Binary(t), "proxy", "--endpoints="+member.ClientAddr,
			"--listen-addr="+address, "--namespace="+namespace))
		defer proxy.Kill()
		readAll(address, prefix)
		return memoryOfProcess(t, proxy.Process.Pid, "VmHWM")
	}

	readAll(member.ClientAddr, "/a")
	ofMember := memory(t, member, "VmHWM")
	plain, namespaced := throughProxy("", "/a"), throughProxy("/a", "")
	t.Logf("peak memory: member %d MiB, proxy %d MiB, proxy with a namespace %d MiB", ofMember>>20, plain>>20, namespaced>>20)
	if max(plain, namespaced) > ofMember {
		t.Error("the proxy needs more memory than the member")
	}
}
