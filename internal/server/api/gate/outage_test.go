package gate

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
)

func TestHold_IsLongOnlyIfTheClientMayNeedIt(t *testing.T) {
	const timeout, s = 7 * time.Second, time.Second
	for name, c := range map[string]struct {
		attempt
		want time.Duration
	}{
		"first call":         {attempt{left: noDeadline, leaderless: true}, timeout},
		"later call":         {attempt{left: noDeadline, leaderless: true, fate: movedOn}, timeout / 64},
		"returning call":     {attempt{left: noDeadline, leaderless: true, fate: returned}, 2 * timeout},
		"restarted cluster":  {attempt{left: noDeadline, leaderless: true, starting: true}, 4 * timeout},
		"member catching up": {attempt{left: noDeadline, starting: true}, timeout / 64},
		"stream":             {attempt{left: noDeadline, leaderless: true, stream: true}, timeout / 64},
		"proxy":              {attempt{left: 8 * s, leaderless: true, announced: true}, s / 4},
		"deadline":           {attempt{left: 8 * s, leaderless: true}, 6 * s},
		"imminent deadline":  {attempt{left: s / 10, leaderless: true, fate: returned}, s / 40},
	} {
		c.outage = time.Minute
		if got := c.hold(timeout); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestOutage_RecognizesReturningCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		call := func(port int, key string, left time.Duration) callID {
			ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{Port: port}})
			if left != noDeadline {
				limited, cancel := context.WithTimeout(ctx, left)
				defer cancel()
				ctx = limited
			}
			return identify(ctx, "put", &pb.PutRequest{Key: []byte(key)})
		}
		o := newOutage()
		want := func(what string, id callID, h fate) {
			if got := o.fateOf(id); got != h {
				t.Errorf("%s: %d, want %d", what, got, h)
			}
		}
		held := call(1, "a", time.Minute)
		time.Sleep(4 * time.Second)
		o.handBack(held)
		o.handBack(call(1, "a", noDeadline))
		want("another connection", call(2, "a", time.Minute), untried)
		want("another request", call(1, "b", time.Minute), movedOn)
		want("no deadline, at once", call(1, "a", noDeadline), returned)
		time.Sleep(7 * time.Second)
		want("no deadline, later", call(1, "a", noDeadline), movedOn)
		want("the same deadline, delayed by a second", call(1, "a", 50*time.Second), returned)
		want("a new deadline", call(1, "a", time.Minute), movedOn)
	})
}
