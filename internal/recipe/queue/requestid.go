package queue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// requestKeyTTL is the lifetime of the key that putOnce gives a job. It has to outlast the record of the request, whose
// retention restarts with each leader.
const requestKeyTTL = 3 * requestid.Retention

var errTooLate = status.Error(codes.Code(fault.AttemptTooOld.Code), fault.AttemptTooOld.Text)

// putOnce is Put for a request that may have an Idempotency-Key.
//
// The transaction that adds a job depends on the state of the queue, so it cannot carry the ID. A put of the job's digest
// carries it instead, and the key of the job then decides which attempt adds it. Unless the request names that key, it is
// the revision of the put, which the cluster gives to all attempts.
//
// The key of a job expires, and that of a command or of package client does so after about a minute, so that a busy queue
// does not hold the keys of half an hour. An attempt that has waited at a frozen member may arrive later. Its put is then
// a repetition, and the history since that put shows whether the job was added.
func (m *Module) putOnce(r *coord.Request, name string, p Put) (Added, error) {
	id := r.Header.Get(requestid.Header)
	if id == "" {
		return m.Put(r.Context(), callerOf(r), name, p)
	}
	// If this host freezes between the steps, the last one must not run once the key has expired.
	limit := requestid.Retention
	if p.Key != "" {
		limit = min(limit, max(p.KeyTTL, callTimeout))
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()

	digest := sha256.New()
	fmt.Fprintf(digest, "%q %d %d %d %q %d %s", id, p.Delay, p.Attempts, p.LengthMax, p.Key, p.KeyTTL, p.Body)
	folder := keysOf(name).folder(ids)
	marker := &pb.PutRequest{Key: []byte(folder), Value: fmt.Appendf(nil, "%.16x", digest.Sum(nil))}
	written, err := r.Once().Put(ctx, marker)
	switch {
	case p.Key != "" && coord.Is(err, fault.NoSpace): // a duplicate needs no space, and Put explains its own rejection
	case err != nil:
		return Added{}, err
	case p.Key == "":
		p.Key, p.KeyTTL = fmt.Sprintf("%d-%s", written.Header.GetRevision(), marker.Value), requestKeyTTL
	case r.Repeated():
		if earlier, err := jobSince(ctx, r.Store, folder+p.Key, written.Header.GetRevision()); earlier != 0 || err != nil {
			return Added{ID: earlier, Duplicate: true}, err
		}
	}
	return m.Put(ctx, callerOf(r), name, p)
}

// jobSince returns the ID that the key of a job has held at any time since a revision, or 0. It fails if the key does not
// exist and that part of the history is compacted, since the job may then have been added.
func jobSince(ctx context.Context, s coord.Store, key string, revision int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	read, now, err := kv.Read(ctx, s, kv.Get(key))
	if err != nil {
		return 0, err
	}
	if pair := kv.First(read[0]); pair != nil || now == revision {
		return number(pair.GetValue()), nil
	}

	stream, err := s.Watch.Watch(ctx)
	if err != nil {
		return 0, err
	}
	request := resume.Create(&pb.WatchCreateRequest{Key: []byte(key), StartRevision: revision + 1, PrevKv: true})
	for {
		_ = stream.Send(request) // Recv returns the reason of a failure
		r, err := stream.Recv()
		switch {
		case err != nil:
			return 0, err
		case r.Canceled:
			return 0, errTooLate
		case len(r.Events) > 0: // a deletion has no value, but a previous one
			if id := cmp.Or(number(r.Events[0].Kv.Value), number(r.Events[0].PrevKv.GetValue())); id != 0 {
				return id, nil
			}
			return 0, errTooLate
		case !r.Created && r.Header.GetRevision() >= now:
			return 0, nil
		case !r.Created:
			pause.For(ctx, kv.RetryPause) // the member of this stream is behind the one that was read
		}
		request = resume.Progress() // its response follows all earlier events
	}
}
