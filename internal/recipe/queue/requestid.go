package queue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// requestKeyTTL is the lifetime of the key that putOnce gives a job. It has to outlast the record of the request, whose
// retention restarts with each leader.
const requestKeyTTL = 3 * requestid.Retention

var errTooLate = status.Error(codes.Code(fault.AttemptTooOld.Code), fault.AttemptTooOld.Text)

// combinedIDBytesMax limits the ID of a marker that travels with its job, so that those of a batch fit into a header.
const combinedIDBytesMax = 128

// digestOf returns the value of the marker of a job. It must be the same in all versions.
func digestOf(id string, p Put) []byte {
	digest := sha256.New()
	fmt.Fprintf(digest, "%q %d %d %d %q %d %s", id, p.Delay, p.Attempts, p.LengthMax, p.Key, p.KeyTTL, p.Body)
	return fmt.Appendf(nil, "%.16x", digest.Sum(nil))
}

// putOnce is put for a request that may have an ID. It also returns the value of requestid.ResultHeader, if there is one.
//
// The transaction that adds a job depends on the state of the queue, so it cannot carry the ID. A put of the job's digest,
// its marker, carries it instead, and the key of the job then decides which attempt adds it. Unless the request names that key,
// it is the revision of the put, which the cluster gives to all attempts.
//
// The key of a job expires, and that of a command or of package client does so after about a minute, so that a busy queue
// does not hold the keys of half an hour. An attempt that has waited at a frozen member may arrive later. Its put is then
// a repetition, and the history since that put shows whether the job was added.
//
// A member proposes a marker together with its job if the marker is new after the queue was read. No earlier attempt can have
// added the job before that read, and the transaction fails if one has done so since (Q4).
func (q *queue) putOnce(ctx context.Context, c Caller, p Put, marker *queuepb.Marker) (_ Added, result string, _ error) {
	if marker.Id == "" {
		added, err := q.put(&putCall{call: newCall(ctx, c), Put: p})
		return added, "", err
	}
	// If this host freezes between the steps, the last one must not run once the key has expired.
	limit := requestid.Retention
	if p.Key != "" {
		limit = min(limit, max(p.KeyTTL, callTimeout))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	if c.identity != nil && travelsWithJob(marker, p) {
		switch added, err := q.put(&putCall{call: newCall(ctx, c), Put: p, marker: marker}); {
		case err == nil:
			return added, requestid.Executed, nil
		case !coord.Is(err, queuepb.ErrUnmarked):
			return Added{}, "", err
		}
	}

	var header metadata.MD
	written, err := c.Store.KV.Put(withID(ctx, marker), &pb.PutRequest{Key: []byte(q.folder(ids)), Value: marker.Digest}, grpc.Header(&header))
	revision, result := written.GetHeader().GetRevision(), cmp.Or(header[requestid.ResultHeader]...)
	switch {
	case p.Key != "" && coord.Is(err, fault.NoSpace): // a duplicate needs no space, and put explains its own rejection
	case err != nil:
		return Added{}, result, err
	case p.Key == "":
		p.Key, p.KeyTTL = fmt.Sprintf("%d-%s", revision, marker.Digest), requestKeyTTL
	case result == requestid.Repeated:
		if earlier, err := jobSince(ctx, c.Store, q.folder(ids)+p.Key, revision); earlier != 0 || err != nil {
			return Added{ID: earlier, Duplicate: true}, result, err
		}
	}
	added, err := q.put(&putCall{call: newCall(ctx, c), Put: p})
	return added, result, err
}

func travelsWithJob(marker *queuepb.Marker, p Put) bool {
	switch {
	case p.Key == "": // the key depends on the outcome of the marker
		return false
	case requestid.ParsePosition(marker.Position).History == 0: // only the member that has received the request can choose one
		return false
	}
	return len(marker.Id)+len(marker.Position) <= combinedIDBytesMax
}

// withID returns the context of a call that has the ID and position of a marker, as far as they are set.
func withID(ctx context.Context, marker *queuepb.Marker) context.Context {
	if marker.Id == "" {
		return ctx
	}
	if marker.Position == "" {
		return metadata.AppendToOutgoingContext(ctx, requestid.Header, marker.Id)
	}
	return metadata.AppendToOutgoingContext(ctx, requestid.Header, marker.Id, requestid.PositionHeader, marker.Position)
}

// withMarkers returns the context of a transaction that the unwritten markers of some jobs precede.
func (q *queue) withMarkers(ctx context.Context, requests []*putCall) context.Context {
	all := &queuepb.Markers{Key: []byte(q.folder(ids))}
	for _, r := range requests {
		if r.marker != nil {
			all.Markers = append(all.Markers, r.marker)
		}
	}
	if len(all.Markers) == 0 {
		return ctx
	}
	encoded, _ := proto.Marshal(all) // its texts are ASCII
	return metadata.AppendToOutgoingContext(ctx, queuepb.MarkersHeader, string(encoded))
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
