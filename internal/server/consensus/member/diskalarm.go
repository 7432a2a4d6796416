package member

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// callDiskFull makes the leader check the disks of all members at once. Request: empty, or criticalDisk if writes are
// about to exhaust the caller's disk. Response: empty.
const (
	callDiskFull = "disk-full"
	criticalDisk = "critical"
)

// diskAlarm notifies the leader of a disk that is filling up. The leader also checks every second, but a fast writer
// can use the remaining space of a small disk in less than that.
type diskAlarm struct {
	*node
	outgoing, incoming diskNotice
}

// diskNotice is a pending notification.
type diskNotice struct {
	pending  chan struct{} // capacity 1
	critical atomic.Bool
}

func (n *diskNotice) post(critical bool) {
	if critical {
		n.critical.Store(true)
	}
	wake.Up(n.pending)
}

func newDiskAlarm(n *node) *diskAlarm {
	a := &diskAlarm{node: n}
	a.outgoing.pending, a.incoming.pending = make(chan struct{}, 1), make(chan struct{}, 1)
	return a
}

// report notifies the leader unless writes are already rejected. It does not block.
func (a *diskAlarm) report(critical bool) {
	if !a.view().Alarmed(pb.AlarmType_NOSPACE) {
		a.outgoing.post(critical)
	}
}

// Run sends notifications until ctx ends.
func (a *diskAlarm) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.outgoing.pending:
		}
		var request []byte
		if a.outgoing.critical.Swap(false) {
			request = []byte(criticalDisk)
		}
		limited, cancel := context.WithTimeout(ctx, briefTimeout)
		_, _ = a.callLeader(limited, callDiskFull, request, a.handleDiskFull) // Best effort: the leader also polls.
		cancel()
	}
}

func (a *diskAlarm) handleDiskFull(_ context.Context, request []byte) ([]byte, error) {
	a.incoming.post(string(request) == criticalDisk)
	return nil, nil
}
