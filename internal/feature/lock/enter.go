package lock

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// A contender needs a lease, an entry on that lease, and the keys that are older than the entry. One transaction reads the keys
// and creates the entry, and it can request the lease too (package extension). If the store omits the grant, or the outcome is
// uncertain, the contender sends the steps one after the other. It keeps the ID of the lease, so it never has two entries.
//
// The combination has a cost. A revocation stops a delayed transaction that needs the lease, but not one that brings its own. So a
// contender that gives up during an outage may leave an entry, which blocks the lock for its TTL like that of a dead client.
const (
	// combinedTTLMax bounds that time. A longer lease is granted by a request of its own.
	combinedTTLMax = 15 * time.Second

	// settleTime is how long a contender that gives up waits for the combined request, and then for the revocation. Without the
	// first wait, the revocation could overtake the request even in a healthy cluster.
	settleTime = 250 * time.Millisecond
)

// begin obtains the lease, and if possible the entry too.
func (c *contender) begin(ctx context.Context) error {
	g, deadline := &c.grant, time.Now().Add(c.Timeout)
	if p := c.spare; p != nil {
		g.Lease, g.Key, g.TTL, g.Renewed = p.lease, keyOf(c.Name, p.lease), p.ttl, p.renewed
		return nil
	}
	g.Lease = c.leaseID()
	g.Key = keyOf(c.Name, g.Lease)
	var err error
	isCombined := c.TTL <= combinedTTLMax && c.store.TxnLeases.Likely() && ctx.Err() == nil
	if isCombined {
		if err = c.enterWithLease(ctx); err == nil && g.TTL > 0 {
			return nil
		}
	}

	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	switch {
	case !isCombined:
		return c.grantLease(limited)
	case err == nil: // the lease existed
		err = c.renew(limited)
	case errors.Is(err, ErrLost): // the store has omitted the grant
		if err = c.grantLease(limited); err == nil {
			c.store.TxnLeases.Omitted()
		}
		return err
	case kvstore.StatusOf(err).Code() == codes.DeadlineExceeded: // no time is left for another attempt
	case failover.Transient(err):
		err = c.grantLease(limited)
	default:
		return err
	}
	if err != nil && c.Ticket == "" {
		_ = revoke(ctx, c.store, g.Lease, settleTime) // otherwise the lease expires
	}
	return err
}

func (c *contender) leaseID() int64 {
	if c.Ticket == "" {
		return rand.Int64() | 1
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q%s", c.Name, c.Ticket))
	return int64(binary.BigEndian.Uint64(sum[:])>>1 | 1)
}

func (c *contender) grantLease(ctx context.Context) error {
	g := &c.grant
	g.Renewed = time.Now()
	r, err := c.store.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: g.Lease, TTL: txn.Seconds(c.TTL)})
	if kvstore.Is(err, rpctypes.ErrLeaseExist) { // from an earlier attempt
		return c.renew(ctx)
	}
	g.TTL = time.Duration(r.GetTTL()) * time.Second
	return err
}

// enterWithLease is enter with a request for the lease. It outlasts ctx by up to settleTime.
func (c *contender) enterWithLease(ctx context.Context) error {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Timeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(settleTime, cancel) })()
	c.grant.Renewed = time.Now()
	return c.enter(extension.WithTxnLease(call, txn.Seconds(c.TTL)))
}

// enter creates the entry unless it exists, so it can be repeated after a timeout.
func (c *contender) enter(ctx context.Context) error {
	g := &c.grant
	described, reads := true, true
	r, err := c.store.KV.Txn(ctx, c.entering(described, reads))
	for err != nil {
		switch {
		case described && kvstore.Is(err, rpctypes.ErrPermissionDenied):
			described = false
		case reads && kvstore.Is(err, fault.TxnTooCostly): // a separate read may visit more keys
			reads = false
		case reads && kvstore.Is(err, fault.ResponseGone): // a repetition could not read the history
			reads = false
		case kvstore.Is(err, rpctypes.ErrLeaseNotFound):
			return ErrLost
		default:
			c.uncertain = true
			return err
		}
		r, err = c.store.KV.Txn(ctx, c.entering(described, reads))
	}
	c.described = described
	if seconds := extension.LeaseTTL(r); seconds > 0 {
		g.TTL = time.Duration(seconds) * time.Second
	}

	if !r.Succeeded {
		own := txn.First(r.Responses[0].GetResponseRange())
		if string(own.Value) != c.Value {
			return kvstore.Invalid("ticket", "is in use with another value or limit")
		}
		g.Token = own.CreateRevision
		return nil
	}
	g.Token = r.Header.Revision
	if reads {
		c.older, c.informed, g.Revision = r.Responses[1].GetResponseRange().Kvs[1:], true, g.Token
	}
	return nil
}

// entering returns the transaction of enter. If it reads, the entry is the first key of the result.
func (c *contender) entering(described, reads bool) *pb.TxnRequest {
	g := &c.grant
	request := txn.If(txn.Created(g.Key, 0), txn.Put(g.Key, []byte(c.Value), g.Lease))
	request.Failure = []txn.Op{txn.Get(g.Key)}
	if reads {
		request.Success = append(request.Success, txn.Range(byAge(c.Name, pb.RangeRequest_DESCEND, 1+c.olderMax())))
	}
	if described { // after the read, since this key may be below the name too
		client, _ := json.Marshal(c.Client)
		request.Success = append(request.Success, txn.Put(ClientPrefix+g.Key, client, g.Lease))
	}
	return request
}
