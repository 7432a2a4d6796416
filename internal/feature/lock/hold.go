package lock

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

// callTimeout limits the calls that have no Request.
const callTimeout = 5 * time.Second

// Held is a lock that this process holds. Lost is closed before its lease can end, and when its key is deleted.
type Held struct {
	Grant
	*tenure.Tenure
	store kvstore.Store

	spares    *Spares
	requested time.Duration // the TTL of the request
	took      time.Duration // to acquire the lock
	described bool
	reusable  bool // Release may leave the lease to spares

	releasing sync.Mutex // guards isSpare
	isSpare   bool       // the lease may belong to another lock now
}

// Hold acquires a lock, and renews it until Release. ctx limits only the wait.
func Hold(ctx context.Context, s kvstore.Store, r Request) (*Held, error) {
	began := time.Now()
	spare, frequent := r.Spares.take(r.TTL)
	c := newContender(s, r)
	c.spare = spare
	g, err := c.acquire(ctx)
	if spare != nil && g.Token == 0 && errors.Is(err, ErrDropped) { // the spare lease has ended, which says nothing about the lock
		c = newContender(s, r)
		g, err = c.acquire(ctx)
	}
	if err != nil {
		return nil, err
	}
	h := &Held{
		Grant: g, store: s, spares: r.Spares, requested: r.TTL, took: time.Since(began),
		described: c.described, reusable: frequent && !c.uncertain,
	}
	h.Tenure = tenure.Keep(g.TTL, g.Renewed, h.renew, h.watch)
	return h, nil
}

func (h *Held) renew(ctx context.Context) error {
	ttl, err := txn.KeepAlive(ctx, h.store, h.Lease)
	if err == nil && ttl == 0 {
		return tenure.ErrGone
	}
	return err
}

// watch returns when the entry is gone, or when ctx ends. Until then, the client's heartbeats renew the lease. A lock that is released
// within tenure.StartDelay costs neither.
func (h *Held) watch(ctx context.Context, t *tenure.Tenure) {
	lease := heartbeat.Holding{Parts: []*heartbeatpb.Holding{{Leases: []int64{h.Lease}}}, Period: t.Period(), TTL: h.TTL, Renewed: h.Renewed}
	drop := h.store.Holdings.Add(lease, func(r heartbeat.Result) {
		if r.Intact { // otherwise the tenure's next renewal finds the cause
			t.Confirm(r.Sent)
		}
	})
	defer drop()
	_ = view.Follow(ctx, h.store, view.Options{
		Key: h.Key, Timeout: callTimeout,
		Failed: func(error) error { return nil }, // renewals decide whether an outage ends the tenure
		Apply: func(u view.Update) error {
			other := func(e *mvccpb.Event) bool { return e.Kv.CreateRevision != h.Token } // 0 for a deletion
			if (u.Reset && len(u.Events) == 0) || slices.ContainsFunc(u.Events, other) {
				return ErrLost
			}
			return nil
		},
	})
}

// Release releases the lock, even if ctx has ended. It revokes the lease, or leaves it to Request.Spares. After an error the
// lease expires. Release may be called again.
func (h *Held) Release(ctx context.Context) error {
	h.releasing.Lock()
	defer h.releasing.Unlock()
	if h.isSpare {
		return nil
	}
	defer h.spares.noteRelease()
	timeout := callTimeout
	if errors.Is(h.Err(), tenure.ErrExpiring) {
		timeout = time.Second // the cluster is probably out of reach
	}
	h.Close()
	// A renewal costs more than a spare saves. So the lease must stay fresh during this call and that of the next lock.
	if h.reusable && h.Err() == nil && time.Since(h.Renewed)+2*h.took < h.fresh() {
		h.reusable = false
		began := time.Now()
		if h.isSpare = h.leave(ctx, timeout) && h.spares.keep(h.Grant, h.requested); h.isSpare {
			return nil
		}
		timeout = max(timeout-time.Since(began), settleTime)
	}
	return revoke(ctx, h.store, h.Lease, timeout)
}

// leave deletes the keys of the lock, and reports whether that is confirmed. It compares the fencing token, because the next
// entry for this name on this lease has the same key.
func (h *Held) leave(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	request := txn.If(h.Fence(), txn.Delete(h.Key))
	if h.described {
		request.Success = append(request.Success, txn.Delete(ClientPrefix+h.Key))
	}
	r, err := h.store.KV.Txn(ctx, request)
	return err == nil && r.Succeeded
}

// Renew renews the entry of a lease. The error is ErrLost if there is none, and has the status 409 if the entry
// still waits.
func Renew(ctx context.Context, s kvstore.Store, name string, lease int64) (Grant, error) {
	c := &contender{Request: Request{Name: name}, store: s}
	c.grant = Grant{Name: name, Key: keyOf(name, lease), Lease: lease}
	r, _, err := txn.Read(ctx, s, txn.Get(c.grant.Key))
	if err != nil {
		return Grant{}, err
	}
	own := txn.First(r[0])
	if own == nil || own.Lease != lease {
		return Grant{}, ErrLost
	}
	c.Limit, c.grant.Token = limitOf(own), own.CreateRevision
	if err := c.renew(ctx); err != nil {
		return Grant{}, err
	}
	ahead, err := c.ahead(ctx)
	if err == nil && ahead != nil {
		err = kvstore.Errorf(http.StatusConflict, "this ID waits for the lock %q, and does not hold it yet", name)
	}
	return c.grant, err
}

// Release deletes the entry of a lease. The error is ErrLost if there is none.
func Release(ctx context.Context, s kvstore.Store, name string, lease int64) error {
	key := keyOf(name, lease)
	deleted, err := s.KV.DeleteRange(ctx, txn.Delete(key).GetRequestDeleteRange())
	if err != nil {
		return err
	}
	if deleted.Deleted == 0 {
		return ErrLost
	}
	// Revoke only leases that this package granted, which have a key below ClientPrefix. Another client's lease may
	// hold other keys.
	if r, _, err := txn.Read(ctx, s, txn.Get(ClientPrefix+key)); err == nil && txn.First(r[0]) != nil {
		_ = revoke(ctx, s, lease, callTimeout) // otherwise it expires
	}
	return nil
}
