package peer

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestProcessEnded_AfterCloseAndRefusal(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		ended := make(chan uint64, 100)
		a := w.start(1, func(o *Options) { o.ProcessEnded = func(id uint64) { ended <- id } })
		b, c := w.start(2), w.start(3)
		x := behind(t, a, b)
		connected(t, a, b)
		for range 3 { // The connection breaks, but a new one is accepted.
			x.cut()
			wait.For(t, "messages arrive again", func() bool {
				a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, 1, nil)})
				select {
				case <-b.messages:
					return true
				default:
					return false
				}
			})
		}

		a.p.SetMembership(Membership{Index: 2, Members: []Member{{a.id(), []string{a.url}}, {c.id(), []string{c.url}}}})
		c.p.SetMembership(Membership{Index: 2, Members: []Member{{a.id(), []string{a.url}}, {c.id(), []string{c.url}}}})
		connected(t, a, c)
		began := time.Now()
		c.stop()
		if id := <-ended; id != 3 {
			t.Errorf("the process of member %d is reported to have ended, expected 3", id)
		}
		if took := time.Since(began); took > a.p.o.DialTimeout/2 {
			t.Errorf("that took %v: a waited for a callback of c", took)
		}
	})
}
