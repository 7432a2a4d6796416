package services

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

// Standing is the leases and keys of an instance as a heartbeat has left them. While they are intact, renewing the leases has
// the effect of repeating that heartbeat.
type Standing struct {
	Holding *heartbeatpb.Holding
	pairs   []*mvccpb.KeyValue // for each of Holding.Keys; nil if the key does not exist
}

// Revision returns the revision of the last write of the instance's keys.
func (s *Standing) Revision() (last int64) {
	for _, pair := range s.pairs {
		last = max(last, pair.GetModRevision())
	}
	return last
}

// Amend is Heartbeat for a process that renews the leases in another way, and has the result of its last heartbeat. It usually
// makes one request instead of three, and none if nothing differs. r must not change Registration.Also. Without last, it
// is Heartbeat.
func Amend(ctx context.Context, store kvstore.Store, r *Registration, last *Standing) (Result, error) {
	if last == nil {
		return Heartbeat(ctx, store, r)
	}
	return heartbeatFrom(ctx, store, r, last.pairs)
}

// standing returns the result of a heartbeat whose writes have a revision.
func (c *change) standing(revision int64) *Standing {
	s := &Standing{Holding: &heartbeatpb.Holding{Leases: c.renewed}}
	for i, pair := range c.pairs {
		key := c.txn.Compare[i].Key
		for _, op := range c.txn.Success {
			if put := op.GetRequestPut(); bytes.Equal(put.GetKey(), key) {
				pair = &mvccpb.KeyValue{Key: key, Value: put.Value, Lease: put.Lease, ModRevision: revision}
			} else if bytes.Equal(op.GetRequestDeleteRange().GetKey(), key) {
				pair = nil
			}
		}
		s.pairs = append(s.pairs, pair)
		s.Holding.Keys = append(s.Holding.Keys, &heartbeatpb.Key{Key: key, ModRevision: pair.GetModRevision()})
	}
	return s
}
