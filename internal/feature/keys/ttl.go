package keys

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// This file writes keys that expire, for "put --ttl" and PUT /api/v1/kv. It uses only leases of the v3 API.
//
// The simple design renews the key's lease and writes the value. But a renewal cannot be part of a transaction, so a write
// whose condition is false would still extend the life of the key, and of any key that shares the lease. Each write
// therefore attaches the key to a new lease, and then revokes the one that it has replaced.
//
//	TL1: the value and its expiry change in one transaction, or not at all.
//	TL2: a lease is revoked only if this package has granted it, and it has no keys.
//	TL3: a lease is renewed only if this package has granted it, and it has no key but the written one.
//	TL4: all attempts of a request with an ID send the same transaction, so that the store recognizes them.
//
// If a revocation fails or a client dies between the steps, an empty lease remains until it expires.

// TTLMax is the longest TTL.
const TTLMax = 10 * 365 * 24 * time.Hour

// The ID of a lease of this package consists of a mark and a hash. Package keyspace has other marks.
const (
	mark     = 0x6b7700
	hashBits = 40
)

// idAttempts limits the IDs that a write tries. One is in use only by coincidence.
const idAttempts = 3

// A TTLWrite is a put of a key that expires. It needs permission to read and write the key.
type TTLWrite struct {
	Store   kvstore.Store
	Put     *pb.PutRequest // Lease and IgnoreLease are not used
	Seconds int64

	// Commit executes a transaction with op as the only operation of its branch. It returns an error if its own conditions
	// are false.
	Commit func(op txn.Op) (*pb.TxnResponse, error)

	// ID, if not empty, is the same for all attempts of a request. Repeated then reports whether Commit has received the
	// outcome of an earlier attempt.
	ID       string
	Repeated func() bool
}

// Do executes the write.
func (w TTLWrite) Do(ctx context.Context) (*pb.PutResponse, error) {
	lease, granted, err := w.grant(ctx)
	if kvstore.Is(err, fault.LeaseQuota) {
		return w.reuse(ctx, err)
	}
	if err != nil {
		return nil, err
	}
	r, previous, err := w.commit(w.op(lease))
	if err != nil {
		if granted && wasRejected(err) {
			w.release(ctx, lease)
		}
		return nil, err
	}
	if previous != lease {
		w.release(ctx, previous)
	}
	if !granted && (w.ID == "" || !w.Repeated()) { // an earlier attempt has only granted the lease, which has aged since
		return r, w.renew(ctx, lease)
	}
	return r, nil
}

// DeleteWithLease calls commit, which deletes a key, and then revokes the lease that a Write had attached to it. Otherwise that lease
// would count toward the user's quota until it expires. It needs permission to read the key.
func DeleteWithLease(ctx context.Context, store kvstore.Store, key []byte, commit func() error) error {
	// A failed or outdated read only leaves the lease to expire, so it need not wait for a quorum.
	found, _ := store.KV.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})
	if err := commit(); err != nil {
		return err
	}
	if kvs := found.GetKvs(); len(kvs) > 0 {
		TTLWrite{Store: store, Put: &pb.PutRequest{Key: key}}.release(ctx, kvs[0].Lease)
	}
	return nil
}

// grant returns the lease for the write. granted is false if an earlier attempt has created it.
func (w TTLWrite) grant(ctx context.Context) (id int64, granted bool, err error) {
	seed := cmp.Or(w.ID, rand.Text())
	for attempt := range idAttempts {
		sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d %d", seed, w.Put.Key, w.Seconds, attempt))
		id = mark<<hashBits | int64(binary.BigEndian.Uint64(sum[:])>>(64-hashBits))
		_, err = w.Store.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: w.Seconds})
		exists := kvstore.Is(err, rpctypes.ErrLeaseExist)
		if (exists || (w.ID != "" && kvstore.Is(err, fault.LeaseQuota))) && w.exclusive(ctx, id) != nil {
			return id, false, nil
		}
		if !exists {
			break
		}
	}
	return id, err == nil, err
}

// reuse writes the key with the lease that it has, and then renews that. It lets a user at its quota of leases keep its
// keys alive. It returns refusal if the key has no suitable lease.
func (w TTLWrite) reuse(ctx context.Context, refusal error) (*pb.PutResponse, error) {
	found, err := w.Store.KV.Range(ctx, &pb.RangeRequest{Key: w.Put.Key})
	if err != nil {
		return nil, err
	}
	lease := txn.First(found).GetLease()
	if w.exclusive(ctx, lease).GetGrantedTTL() != w.Seconds {
		return nil, refusal
	}
	// Another write may have replaced the lease meanwhile, and be about to revoke it.
	attached := &pb.Compare{Key: w.Put.Key, Target: pb.Compare_LEASE, TargetUnion: &pb.Compare_Lease{Lease: lease}}
	r, _, err := w.commit(txn.Nested(txn.If(attached, w.op(lease))))
	switch {
	case err != nil:
		return nil, err
	case r == nil:
		return nil, refusal
	case w.ID != "" && w.Repeated():
		return r, nil
	}
	return r, w.renew(ctx, lease)
}

func (w TTLWrite) op(lease int64) txn.Op {
	put := &pb.PutRequest{Key: w.Put.Key, Value: w.Put.Value, IgnoreValue: w.Put.IgnoreValue, Lease: lease, PrevKv: true}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

// commit returns the response of the put in op, or nil if that was not executed, and the lease that the key had before.
func (w TTLWrite) commit(op txn.Op) (_ *pb.PutResponse, previous int64, _ error) {
	result, err := w.Commit(op)
	if err != nil {
		return nil, 0, err
	}
	for t := result; len(t.GetResponses()) > 0; t = t.Responses[0].GetResponseTxn() {
		if put := t.Responses[0].GetResponsePut(); put != nil {
			r := &pb.PutResponse{Header: result.Header}
			if w.Put.PrevKv {
				r.PrevKv = put.PrevKv
			}
			return r, put.PrevKv.GetLease(), nil
		}
	}
	return nil, 0, nil
}

// wasRejected reports whether a write has certainly not attached its lease. After any other error it may still do so,
// and a revocation would then delete the key.
func wasRejected(err error) bool {
	switch kvstore.StatusOf(err).Code() {
	case codes.InvalidArgument, codes.PermissionDenied, codes.ResourceExhausted, codes.Aborted:
		return true
	case codes.FailedPrecondition:
		return !kvstore.Is(err, fault.ResponseGone)
	}
	return false
}

// exclusive returns the state of a lease if it belongs to this package and has no key but the written one, or else nil.
func (w TTLWrite) exclusive(ctx context.Context, lease int64) *pb.LeaseTimeToLiveResponse {
	if lease>>hashBits != mark {
		return nil
	}
	r, err := w.Store.Lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
	isOther := func(key []byte) bool { return !bytes.Equal(key, w.Put.Key) }
	if err != nil || r.TTL < 0 || slices.ContainsFunc(r.Keys, isOther) {
		return nil
	}
	return r
}

// release revokes a lease, unless TL2 forbids it.
func (w TTLWrite) release(ctx context.Context, lease int64) {
	if r := w.exclusive(ctx, lease); r != nil && len(r.Keys) == 0 {
		_, _ = w.Store.Lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease}) // if this fails, it expires
	}
}

func (w TTLWrite) renew(ctx context.Context, lease int64) error {
	left, err := txn.KeepAlive(ctx, w.Store, lease)
	if err == nil && left == 0 {
		return kvstore.Errorf(http.StatusConflict, "the key has expired while it was written: write it again with a new request")
	}
	return err
}
