//go:build process

package hostile

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestReads_DuringRestore reads all keys of a follower while it receives a
// snapshot, which replaces its table.
func TestReads_DuringRestore(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{members: 3, flags: []string{"--snapshot-count=10", "--snapshot-catchup-entries=10"}})
	v.delayMax = lenientDelayMax // the follower does not answer for a while
	v.fill(50_000)
	follower := v.servers[0]
	if follower == v.leader() {
		follower = v.servers[1]
	}
	ctx, stop := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	for range 8 {
		reading.Go(func() {
			kv := pb.NewKVClient(v.conns[follower])
			for ctx.Err() == nil {
				r, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("fill/"), RangeEnd: []byte("fill0"), Serializable: true}, grpc.MaxCallRecvMsgSize(64<<20))
				if err != nil && ctx.Err() == nil {
					t.Errorf("a read failed: %v", err)
				}
				if err == nil && len(r.Kvs) != 50_000 {
					t.Errorf("a read returned %d keys", len(r.Kvs))
				}
			}
		})
	}
	signal := func(s syscall.Signal) {
		if err := syscall.Kill(follower.PID(), s); err != nil {
			t.Error(err)
		}
	}
	restored := func() int { return strings.Count(follower.Log(), "received snapshot") }
	for round := range 2 {
		before := restored()
		lead := v.leaderBeside(follower)
		lost := func() int { return strings.Count(lead.Log(), "peer became inactive") }
		known := lost()
		signal(syscall.SIGSTOP)
		wait.For(t, "the leader to miss the follower", func() bool { return lost() > known })
		leader := pb.NewKVClient(v.conns[lead])
		for i := range 100 {
			if _, err := leader.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "away/%d", i)}); err != nil {
				t.Errorf("round %d: %v", round, err)
				break
			}
		}
		signal(syscall.SIGCONT)
		wait.For(t, "a snapshot", func() bool { return restored() > before || !v.alive() })
	}
	stop()
	reading.Wait()
	v.survives()
}
