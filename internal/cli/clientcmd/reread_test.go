package clientcmd

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/kvorumtest"
)

// compactingRelay returns the address of a relay for unary calls. Each read at a given revision decrements countdown, and the
// one that reaches zero is preceded by a compaction.
func compactingRelay(t *testing.T, c *clientv3.Client, countdown *atomic.Int64) string {
	relay := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(s)
		read, response := new(pb.RangeRequest), new(emptypb.Empty) // an empty message retains all fields
		var request proto.Message = new(emptypb.Empty)
		if method == pb.KV_Range_FullMethodName {
			request = read
		}
		if err := s.RecvMsg(request); err != nil {
			return err
		}
		if read.Revision != 0 && countdown.Add(-1) == 0 {
			put, err := c.Put(s.Context(), "other", "")
			if err == nil {
				_, err = c.Compact(s.Context(), put.Header.Revision)
			}
			if err != nil {
				return err
			}
		}
		if err := c.ActiveConnection().Invoke(s.Context(), method, request, response); err != nil {
			return err
		}
		return s.SendMsg(response)
	}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go relay.Serve(l)
	t.Cleanup(relay.Stop)
	return l.Addr().String()
}

func TestFolders_AreReadAgainAfterACompaction(t *testing.T) {
	c, file := kvorumtest.Start(t, 1).Client(), filepath.Join(t.TempDir(), "c.yaml")
	var countdown atomic.Int64
	relay := compactingRelay(t, c, &countdown)
	edits := 0
	run := func(args ...string) {
		t.Helper()
		now, err := c.Get(t.Context(), "other")
		if err != nil {
			t.Fatal(err)
		}
		edits++
		text := fmt.Appendf(nil, "# kvorum export /c/\nrevision: %d\nkeys:\n  a: \"%d\\n\\n\"\n", now.Header.Revision, edits)
		for i := range 1001 { // two pages
			text = fmt.Appendf(text, "  k%d: v\n", i)
		}
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		var output bytes.Buffer
		root := New("kvorum")
		root.SetArgs(append(args, "--endpoints", relay))
		root.SetOut(&output)
		root.SetErr(&output)
		if Run(t.Context(), root) != 0 {
			t.Fatalf("%v: %s", args, &output)
		}
	}
	run("apply", file, "/c/")
	for _, args := range [][]string{
		{"apply", file, "/c/"}, {"apply", file, "/c/", "-m=why"}, {"release", "diff", "/c/"},
		{"export", "/c/"}, {"cp", "/c/", "/d/"},
	} {
		countdown.Store(0)
		for nth := int64(1); countdown.Load() <= 0; nth++ {
			countdown.Store(nth)
			run(args...)
		}
	}

	if _, err := c.Put(t.Context(), "/c/a", "no newline"); err != nil {
		t.Fatal(err)
	}
	countdown.Store(2)
	run("apply", file, "/c/", "--trim")
	if r, err := c.Get(t.Context(), "/c/a"); err != nil || string(r.Kvs[0].Value) != fmt.Sprintln(edits) {
		t.Errorf("after --trim: %v, %v", r, err)
	}
}
