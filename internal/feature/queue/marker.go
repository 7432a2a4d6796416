package queue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// requestKeyTTL is the lifetime of the key that putOnce gives a job. It has to outlast the record of the request, whose
// retention restarts with each leader.
const requestKeyTTL = 3 * requestid.Retention

var errTooLate = withCode(fault.AttemptTooOld)

// identityOf returns the job by which the repetition of a request is recognized. During an upgrade, two attempts of an HTTP request
// may reach hosts that fill in different defaults. So the default number of attempts counts as the same number in all versions.
func identityOf(job *queuepb.Job) *queuepb.Job {
	identity := &queuepb.Job{Body: job.Body, Delay: job.Delay, Attempts: job.Attempts, LengthMax: job.LengthMax, Key: job.Key, KeyTtl: job.KeyTtl}
	if job.Attempts == AttemptsDefault {
		identity.Attempts = queueplan.AttemptsFallback
	}
	return identity
}

// digestOf returns the value of the marker of a job. It must be the same in all versions.
func digestOf(id string, job *queuepb.Job) []byte {
	job = identityOf(job)
	digest := sha256.New()
	fmt.Fprintf(digest, "%q %d %d %d %q %d %s", id, job.Delay, job.Attempts, job.LengthMax, job.Key, job.KeyTtl, job.Body)
	return fmt.Appendf(nil, "%.16x", digest.Sum(nil))
}

// putOnce is raceToAdd for a request that may have an ID. It also returns the value of extension.ResultHeader, if there is one.
//
// The transaction that adds a job depends on the state of the queue, so it cannot carry the ID. A put of the job's digest,
// its marker, carries it instead, and the key of the job then decides which attempt adds it. Unless the request names that key,
// it is the revision of the put, which the cluster gives to all attempts.
//
// The key of a job expires, and that of a command or of package client does so after about a minute, so that a busy queue
// does not hold the keys of half an hour. An attempt that has waited at a frozen member may arrive later. Its put is then
// a repetition, and the history since that put shows whether the job was added.
func (q *queue) putOnce(ctx context.Context, c Caller, job *queuepb.Job, id RequestID) (_ Added, result string, _ error) {
	if id.Text == "" {
		added, err := q.raceToAdd(ctx, c, job)
		return added, "", err
	}
	// If this host freezes between the steps, the last one must not run once the key has expired.
	limit := requestid.Retention
	if len(job.Key) > 0 {
		limit = min(limit, max(time.Duration(job.KeyTtl), callTimeout))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	var header metadata.MD
	marker := &pb.PutRequest{Key: []byte(q.Folder(queueplan.IDs)), Value: digestOf(id.Text, job)}
	written, err := c.Store.KV.Put(id.attach(ctx), marker, grpc.Header(&header))
	revision, result := written.GetHeader().GetRevision(), cmp.Or(header[extension.ResultHeader]...)
	switch {
	case len(job.Key) > 0 && kvstore.Is(err, fault.NoSpace): // a duplicate needs no space, and add explains its own rejection
	case err != nil:
		return Added{}, result, err
	case len(job.Key) == 0:
		job = proto.CloneOf(job) // the caller owns the original
		job.Key, job.KeyTtl = fmt.Appendf(nil, "%d-%s", revision, marker.Value), int64(requestKeyTTL)
	case result == requestid.Repeated:
		if earlier, err := jobSince(ctx, c.Store, q.Folder(queueplan.IDs)+string(job.Key), revision); earlier != 0 || err != nil {
			return Added{ID: earlier, Duplicate: true}, result, err
		}
	}
	added, err := q.raceToAdd(ctx, c, job)
	return added, result, err
}

// jobSince returns the ID that the key of a job has held at any time since a revision, or 0. It fails if the key does not
// exist and that part of the history is compacted, since the job may then have been added.
func jobSince(ctx context.Context, s kvstore.Store, key string, revision int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	read, now, err := txn.Read(ctx, s, txn.Get(key))
	if err != nil {
		return 0, err
	}
	if pair := txn.First(read[0]); pair != nil || now == revision {
		return queueplan.Number(string(pair.GetValue())), nil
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
			value := cmp.Or(string(r.Events[0].Kv.Value), string(r.Events[0].PrevKv.GetValue()))
			if id := queueplan.Number(value); id != 0 {
				return id, nil
			}
			return 0, errTooLate
		case !r.Created && r.Header.GetRevision() >= now:
			return 0, nil
		case !r.Created:
			pause.For(ctx, txn.RetryPause) // the member of this stream is behind the one that was read
		}
		request = resume.Progress() // its response follows all earlier events
	}
}
