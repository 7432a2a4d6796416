package member

import (
	"context"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// snapshotSpace rejects snapshots that this member has no room for. It then suspends the member,
// so that the leader does not fill the disk again and again.
type snapshotSpace struct {
	*node
	disks    *disks
	facts    *facts
	rejected chan int64 // capacity 1: a lower bound of the room that the rejected snapshot needs
}

// snapshotRetry is how long a suspended member requires at least the room that the rejected snapshot needed. Afterwards
// it relies on the cluster's data size, which is less exact but reflects keys deleted since.
const snapshotRetry = 15 * time.Second

// restoreMargin returns by how much a table may be larger than the snapshot that it is restored from.
func restoreMargin(snapshotBytes int64) int64 { return snapshotBytes/16 + 1<<20 }

// admitChunk is called before each write of a snapshot, whose final size is unknown. Both sizes count rows
// uncompressed, and files as they are stored.
func (s *snapshotSpace) admitChunk(received, chunk int64) error {
	more := chunk + restoreMargin(received)
	err := s.disks.budget.claim(more)
	if err == nil {
		return nil
	}
	needed := received + more + 2*floorBytes
	s.disks.suspend(needed)
	select {
	case s.rejected <- needed:
	default:
	}
	return fmt.Errorf("%w: the snapshot needs at least %d MiB", err, mebibytes(needed))
}

// Run updates the room that a member needs after it has rejected a snapshot. That follows the size of the cluster's
// data, so deleting keys can also end the suspension.
func (s *snapshotSpace) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case atLeast := <-s.rejected:
			s.followSize(ctx, atLeast)
		}
	}
}

func (s *snapshotSpace) followSize(ctx context.Context, atLeast int64) {
	retryAt := time.Now().Add(snapshotRetry)
	for current := s.disks.needed.Load(); current > 0 && !s.witness; current = s.disks.needed.Load() {
		if size := s.clusterSize(ctx); size > 0 {
			needed := size + restoreMargin(size) + 2*floorBytes
			if time.Now().Before(retryAt) {
				needed = max(needed, atLeast)
			}
			s.disks.needed.CompareAndSwap(current, needed)
		}
		if !pause.For(ctx, time.Second) {
			return
		}
	}
}

// clusterSize returns the size of the data of the most advanced other member, or 0 if none responds.
func (s *snapshotSpace) clusterSize(ctx context.Context) (size int64) {
	var committed uint64
	for _, p := range s.peerStatus() { // A member without data does not know the others from its state.
		f, err := s.facts.askBriefly(ctx, state.MemberID(p.ID))
		isWitness := f.LogFrom > 0
		if err == nil && !isWitness && f.Committed > committed {
			committed, size = f.Committed, f.Total
		}
	}
	return size
}
