package v3

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/system/fileio"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// snapshotsMax is the number of snapshots that are sent at a time. Others wait.
const snapshotsMax = 4

// snapshotBlobBytes limits the pieces of a snapshot. etcd sends 32 KiB, but for a message of more than that, gRPC's Go
// client clears a buffer of 1 MiB, which takes a fifth of its CPU time.
const snapshotBlobBytes = 28 << 10

// Snapshot sends the state as a database file of etcd, followed by its hash. It includes
// everything that was acknowledged before the call, unless there is no quorum: then it
// is what this member has.
func (s maintenance) Snapshot(_ *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	ctx := stream.Context()
	s.snapshotsWaiting.Add(1)
	select {
	case s.snapshots <- struct{}{}:
		s.snapshotsWaiting.Add(-1)
		defer func() { <-s.snapshots }()
	case <-ctx.Done():
		s.snapshotsWaiting.Add(-1)
		return ctx.Err()
	}
	if s.backend.Status().Leader != 0 {
		limited, cancel := s.gate.Limited(ctx)
		_ = s.backend.Barrier(limited) // without a quorum, the local state is sent
		cancel()
	}

	d := &download{ServerStreamingServer: stream}
	var watching sync.WaitGroup
	defer watching.Wait()
	sending, stop := context.WithCancel(ctx)
	defer stop()
	watching.Go(func() {
		if d.awaitStall(sending, s.snapshotsContended) {
			rpc.ResetUnread(ctx)
		}
	})
	return s.sendSnapshot(ctx, d)
}

// snapshotsContended reports whether others need what a download holds: its slot, or the files of deleted data.
func (s maintenance) snapshotsContended() bool {
	queued := s.snapshotsWaiting.Load() > 0 && len(s.snapshots) == snapshotsMax
	return queued || s.backend.View().Alarmed(pb.AlarmType_NOSPACE)
}

// How long the client of a snapshot may stop reading. It may have a good reason, such as a slow upload of what it has
// received, so the limit of other responses applies only if the pause is at the expense of other clients.
const (
	stallContended = 20 * time.Second
	stallMax       = 10 * time.Minute
)

// A download is the stream of a snapshot, whose progress can be observed.
type download struct {
	grpc.ServerStreamingServer[pb.SnapshotResponse]
	blockedSince atomic.Pointer[time.Time] // nil outside Send
}

func (d *download) Send(r *pb.SnapshotResponse) error {
	now := time.Now()
	d.blockedSince.Store(&now)
	defer d.blockedSince.Store(nil)
	return d.ServerStreamingServer.Send(r)
}

// awaitStall returns true once the client has not read for too long, or false when ctx ends.
func (d *download) awaitStall(ctx context.Context, contended func() bool) bool {
	for pause.For(ctx, time.Second) {
		limit := stallMax
		if contended() {
			limit = stallContended
		}
		if since := d.blockedSince.Load(); since != nil && time.Since(*since) >= limit {
			return true
		}
	}
	return false
}

func (s maintenance) sendSnapshot(ctx context.Context, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) (err error) {
	snapshot, err := s.backend.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	if len(metadata.ValueFromIncomingContext(ctx, extension.ReproducibleHeader)) > 0 {
		ctx = etcdsnapshot.WithoutTime(ctx)
	}
	file, err := etcdsnapshot.NewWriter(ctx, snapshot)
	if err != nil {
		return err
	}
	sender := snapshotSender{stream: stream, hash: sha256.New(), remaining: file.Size()}
	err = fileio.CopyBehind(&sender, func(w io.Writer) error {
		_, err := file.WriteTo(w)
		return err
	})
	if err != nil {
		return err
	}
	return stream.Send(&pb.SnapshotResponse{Blob: sender.hash.Sum(nil), Version: etcdsnapshot.StorageVersion})
}

// snapshotSender sends what is written to it in pieces.
type snapshotSender struct {
	stream    grpc.ServerStreamingServer[pb.SnapshotResponse]
	hash      hash.Hash
	remaining int64 // bytes that are not sent yet
}

func (s *snapshotSender) Write(b []byte) (int, error) {
	s.hash.Write(b)
	for blob := range slices.Chunk(b, snapshotBlobBytes) {
		s.remaining -= int64(len(blob))
		err := s.stream.Send(&pb.SnapshotResponse{Blob: blob, RemainingBytes: uint64(s.remaining), Version: etcdsnapshot.StorageVersion})
		if err != nil {
			return 0, err
		}
	}
	return len(b), nil
}
