package queue

import (
	"context"
	"crypto/sha256"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

// requestKeyTTL is the lifetime of the key that putOnce gives a job. It has to outlast the record of the request, whose
// retention restarts with each leader.
const requestKeyTTL = 3 * requestid.Retention

// putOnce is Put for a request that may have an Idempotency-Key.
//
// The transaction that adds a job depends on the state of the queue, so it cannot carry the ID. A put of the job's digest
// carries it instead. The cluster gives all attempts the same revision, which becomes the key of the job.
func (m *Module) putOnce(r *coord.Request, name string, p Put) (Added, error) {
	id := r.Header.Get(requestid.Header)
	if id == "" {
		return m.Put(r.Context(), callerOf(r), name, p)
	}
	// If this host freezes after the first step, the second must not run once the key has expired.
	ctx, cancel := context.WithTimeout(r.Context(), requestid.Retention)
	defer cancel()

	digest := sha256.New()
	fmt.Fprintf(digest, "%q %d %d %d %q %d %s", id, p.Delay, p.Attempts, p.LengthMax, p.Key, p.KeyTTL, p.Body)
	marker := &pb.PutRequest{Key: []byte(keysOf(name).folder(ids)), Value: fmt.Appendf(nil, "%.16x", digest.Sum(nil))}
	written, err := r.Store.KV.Put(r.WriteContext(), marker)
	if err != nil {
		return Added{}, err
	}
	if p.Key == "" {
		p.Key, p.KeyTTL = fmt.Sprintf("%d-%s", written.Header.GetRevision(), marker.Value), requestKeyTTL
	}
	return m.Put(ctx, callerOf(r), name, p)
}
