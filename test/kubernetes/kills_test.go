//go:build process

package kubernetes

import (
	"context"
	"flag"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

var kills = flag.Int("kills", 5, "how often TestKubeAPIServer_LeaderKills kills the leader")

// TestKubeAPIServer_LeaderKills kills the leader below a kube-apiserver again and again. Only what that very process was
// executing may be without an answer.
func TestKubeAPIServer_LeaderKills(t *testing.T) {
	testenv.Campaign(t)
	s := newStatefulSet(t)
	s.start(0, 1, 2)
	l := &load{api: startAPIServer(t, s.client.Endpoints()), counts: map[string]*counts{}, changes: map[string]bool{}}
	l.begin(kill)
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for i := range 4 {
		writers.Go(func() { l.run(ctx, i) })
	}
	for range *kills {
		time.Sleep(time.Second) // a load without a fault in between
		leader := s.leader()
		s.delete(syscall.SIGKILL, leader)
		time.Sleep(time.Second) // a load that two members carry
		s.start(leader)
	}
	stop()
	writers.Wait()
	for _, failure := range l.failures {
		t.Error(failure)
	}
	c := l.counts[kill]
	t.Logf("%d kills, %d requests, %d failed, the slowest took %v, %d had no answer and were repeated", *kills, c.requests, len(l.failures), c.slowest, c.retries)
}
