package services

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// recordTTL is how much longer than the endpoint the record of a silent instance exists, in seconds.
const recordTTL = 5 * 60

// Result is the outcome of a change of an instance.
type Result struct {
	Status   Status `json:"status,omitempty"`
	Replaced string `json:"replaced,omitempty" doc:"The live registration of another process that it has replaced."`
	Revision int64  `json:"-"` // revision of the write; 0 if nothing changed

	Standing *Standing `json:"-"` // only after a heartbeat
}

// Heartbeat registers an instance, or renews its registration (SV1).
func Heartbeat(ctx context.Context, store kvstore.Store, r *Registration) (Result, error) {
	return heartbeatFrom(ctx, store, r, nil)
}

func heartbeatFrom(ctx context.Context, store kvstore.Store, r *Registration, known []*mvccpb.KeyValue) (Result, error) {
	if err := r.Check(); err != nil {
		return Result{}, err
	}
	var last *change
	releaseSlot := func() {}
	defer func() { releaseSlot() }()
	also := slices.Sorted(maps.Keys(r.Also))
	result, err := update(ctx, store, r.address(), also, known, func(c *change) (Status, error) {
		if last == nil && c.keys[endpointKey] == nil && r.status(c.mark != nil) == Passing { // it has no traffic to lose
			slot, err := store.AcquireSlot(ctx, kvstore.SlotTimeout)
			releaseSlot = slot.Release
			if err != nil {
				return "", err
			}
		}
		last = c
		return c.heartbeat(r)
	})
	if err != nil {
		return Result{}, err
	}
	result.Standing = last.standing(result.Revision)
	if last.rival != nil {
		result.Replaced = last.rival.describe()
	}
	if r.Claim != nil {
		r.Claim.settle(last.rival)
	}
	return result, nil
}

// Deregister removes an instance, but keeps its drain mark. If r has a claim, Deregister leaves another process's
// registration unchanged (SV4).
func Deregister(ctx context.Context, store kvstore.Store, r *Registration) (Result, error) {
	return update(ctx, store, r.address(), nil, nil, func(c *change) (Status, error) {
		if err := c.checkOwned(endpointKey, recordKey); err != nil {
			return "", err
		}
		if c.record == nil || (r.Claim != nil && !c.registeredBy(r)) {
			return "", nil
		}
		c.delete(c.keys[endpointKey])
		c.delete(c.keys[recordKey])
		c.releaseEndpointLease()
		c.obsolete = append(c.obsolete, c.keys[recordKey].Lease)
		return "", nil
	})
}

// A Drain is a request to take an instance out of traffic, also across its restarts, or to undo that.
type Drain struct {
	Root, Service, ID string // as in a Registration
	Reason            string
	Undo              bool
}

// Apply executes the request.
func (d Drain) Apply(ctx context.Context, store kvstore.Store) (Result, error) {
	at := address{d.Root, d.Service, d.ID}
	if d.Undo {
		return undrain(ctx, store, at)
	}
	return drain(ctx, store, at, d.Reason)
}

func drain(ctx context.Context, store kvstore.Store, at address, reason string) (Result, error) {
	if err := checkText("reason", reason); err != nil {
		return Result{}, err
	}
	return update(ctx, store, at, nil, nil, func(c *change) (Status, error) {
		if err := c.checkKnown(endpointKey, markKey); err != nil {
			return "", err
		}
		m := mark{Since: now(), Reason: reason}
		if c.mark != nil {
			m.Since = c.mark.Since
		}
		c.put(c.keys[markKey], c.key(markKey), encode(m), 0)
		c.delete(c.keys[endpointKey])
		return Drained, nil
	})
}

// undrain removes the mark of drain. The instance gets traffic again with its next heartbeat.
func undrain(ctx context.Context, store kvstore.Store, at address) (Result, error) {
	return update(ctx, store, at, nil, nil, func(c *change) (Status, error) {
		if err := c.checkKnown(markKey); err != nil {
			return "", err
		}
		c.delete(c.keys[markKey])
		return "", nil
	})
}

// change is one attempt to change an instance: the keys that it has read, and the writes that it plans.
type change struct {
	ctx   context.Context
	store kvstore.Store
	address

	pairs   []*mvccpb.KeyValue // one for each comparison of txn; nil if the key does not exist
	assumed bool               // pairs were not read, and the leases need no renewal; see Amend

	stored
	also  map[string]*mvccpb.KeyValue // the keys of Registration.Also; nil for those that do not exist
	rival *record                     // the live registration of another process that it replaces, or nil

	txn      pb.TxnRequest
	renewed  []int64 // the leases that further heartbeats have to renew
	granted  []int64 // leases to revoke if the transaction is rejected
	obsolete []int64 // leases to revoke if it succeeds
}

// attemptsMax limits the attempts to change an instance that others change at the same time.
const attemptsMax = 8

// update reads the keys of an instance, calls plan, and commits the planned writes if the keys are still unchanged. If
// known is not nil, the first attempt assumes those keys instead of reading them.
func update(
	ctx context.Context, store kvstore.Store, at address, also []string, known []*mvccpb.KeyValue,
	plan func(*change) (Status, error),
) (Result, error) {
	if err := checkNames(at.service, at.id); err != nil {
		return Result{}, err
	}
	for range attemptsMax {
		c := &change{ctx: ctx, store: store, address: at, pairs: known, assumed: known != nil}
		known = nil
		if err := c.read(also); err != nil {
			return Result{}, err
		}
		status, err := plan(c)
		if err != nil || len(c.txn.Success) == 0 {
			c.revoke(c.granted)
			return Result{Status: status}, err
		}
		response, err := store.KV.Txn(ctx, &c.txn)
		switch {
		case err == nil && response.Succeeded:
			c.revoke(c.obsolete)
			return Result{Status: status, Revision: response.Header.Revision}, nil
		case err == nil, kvstore.Is(err, rpctypes.ErrLeaseNotFound):
			c.revoke(c.granted)
		case kvstore.Denied(err):
			c.revoke(c.granted)
			return Result{}, err
		default:
			return Result{}, err // the transaction may have been applied, so its leases must stay
		}
	}
	return Result{}, kvstore.Errorf(http.StatusConflict,
		"other clients keep changing %s/%s; is its ID unique?", at.service, at.id)
}

// read reads the keys of the instance and some others, and makes the transaction depend on them.
func (c *change) read(also []string) error {
	keys := append([]string{c.key(endpointKey), c.key(recordKey), c.key(markKey)}, also...)
	if !c.assumed {
		var gets []txn.Op
		for _, key := range keys {
			gets = append(gets, txn.Get(key))
		}
		results, _, err := txn.Read(c.ctx, c.store, gets...)
		if err != nil {
			return err
		}
		for _, result := range results {
			c.pairs = append(c.pairs, txn.First(result))
		}
	}
	c.also = map[string]*mvccpb.KeyValue{}
	for i, key := range keys {
		pair := c.pairs[i]
		if i < len(c.keys) {
			c.set(kind(i), pair)
		} else {
			c.also[key] = pair
		}
		c.txn.Compare = append(c.txn.Compare, txn.Modified(key, pair.GetModRevision()))
	}
	return nil
}

func foreignKey(key string) error {
	return kvstore.Errorf(http.StatusConflict,
		"the key %q belongs to another program or instance, and is left unchanged", key)
}

// checkOwned returns an error if one of the keys exists and was written by another program (SV2).
func (c *change) checkOwned(kinds ...kind) error {
	owned := [...]bool{endpointKey: c.owns(c.keys[endpointKey]), recordKey: c.record != nil, markKey: c.mark != nil}
	for _, k := range kinds {
		if c.keys[k] != nil && !owned[k] {
			return foreignKey(c.key(k))
		}
	}
	return nil
}

// checkKnown is checkOwned for an instance that must exist.
func (c *change) checkKnown(kinds ...kind) error {
	if c.keys == [3]*mvccpb.KeyValue{} {
		return kvstore.Errorf(http.StatusNotFound, "the service %s has no instance %s", c.service, c.id)
	}
	return c.checkOwned(kinds...)
}

// put plans a write, unless the key already has that value and lease.
func (c *change) put(old *mvccpb.KeyValue, key string, value []byte, lease int64) {
	if old == nil || old.Lease != lease || !bytes.Equal(old.Value, value) {
		c.txn.Success = append(c.txn.Success, txn.Put(key, value, lease))
	}
}

// delete plans the deletion of a key, if it exists.
func (c *change) delete(old *mvccpb.KeyValue) {
	if old != nil {
		c.txn.Success = append(c.txn.Success, txn.Delete(string(old.Key)))
	}
}

// releaseEndpointLease plans to revoke the endpoint's lease, which also deletes the keys of Registration.Also. If the
// endpoint key is gone, the lease may no longer belong to this instance, so it is left to expire.
func (c *change) releaseEndpointLease() {
	if c.owns(c.keys[endpointKey]) && !c.record.Leader {
		c.obsolete = append(c.obsolete, c.record.Lease)
	}
}

// revoke revokes leases. It ignores errors, because the leases expire anyway.
func (c *change) revoke(leases []int64) {
	for _, id := range leases {
		_, _ = c.store.Lease.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: id})
	}
}

// grant grants a lease. If id is 0, the store chooses one.
func (c *change) grant(id, seconds int64) (int64, error) {
	r, err := c.store.Lease.LeaseGrant(c.ctx, &pb.LeaseGrantRequest{ID: id, TTL: seconds})
	if err != nil {
		return 0, err
	}
	c.granted = append(c.granted, r.ID)
	return r.ID, nil
}

// heartbeat plans the writes that make the keys match r, and renews or grants their leases.
func (c *change) heartbeat(r *Registration) (_ Status, err error) {
	if err := c.checkOwned(endpointKey, recordKey); err != nil {
		return "", err
	}
	if err := c.contest(r); err != nil {
		return "", err
	}
	next, status := r.record(), r.status(c.mark != nil)
	for _, key := range next.Also {
		if pair := c.also[key]; pair != nil && !c.owns(pair) && status == Passing {
			return "", foreignKey(key)
		}
	}
	var recordLease int64
	if recordLease, next.Lease, err = c.leases(r, next, status); err != nil {
		return "", err
	}

	c.renewed = []int64{recordLease}
	if next.Lease != 0 && !r.Leader { // the election renews its own lease
		c.renewed = append(c.renewed, next.Lease)
	}

	listed := c.keys[endpointKey] != nil
	next.Since = now()
	if old := c.record; old != nil && listed == (status == Passing) && (old.Failing == "") == (r.Failing == "") {
		next.Since = old.Since
	}
	c.put(c.keys[recordKey], c.key(recordKey), encode(next), recordLease)
	if status == Passing {
		c.put(c.keys[endpointKey], c.key(endpointKey), r.endpoint(), next.Lease)
	} else {
		c.delete(c.keys[endpointKey])
	}
	for _, key := range next.Also {
		if status == Passing {
			c.put(c.also[key], key, []byte(r.Also[key]), next.Lease)
		} else if c.owns(c.also[key]) {
			c.delete(c.also[key])
		}
	}
	return status, nil
}

// leases returns the leases for the record and for the endpoint; the latter is 0 unless the instance is passing.
// It renews those that still fit, and grants the others.
func (c *change) leases(r *Registration, next record, status Status) (recordLease, endpointLease int64, err error) {
	var keep []int64
	if old := c.record; old != nil && old.TTL == next.TTL {
		keep = append(keep, c.keys[recordKey].Lease)
		if status == Passing && c.keys[endpointKey] != nil && !old.Leader && !r.Leader &&
			slices.Equal(old.Also, next.Also) {
			keep = append(keep, old.Lease)
		}
	}
	var ttls txn.TTLs
	if !c.assumed {
		if ttls, err = txn.Renew(c.ctx, c.store, keep...); err != nil {
			return 0, 0, err
		}
	}
	var kept [2]int64
	for i, id := range keep {
		if c.assumed || !ttls.Expired(id) {
			kept[i] = id
		}
	}
	if recordLease, endpointLease = kept[0], kept[1]; endpointLease == 0 {
		c.releaseEndpointLease()
	}
	if recordLease == 0 || (r.Claim != nil && !r.Claim.Granted(recordLease)) {
		if c.record != nil {
			c.obsolete = append(c.obsolete, c.keys[recordKey].Lease)
		}
		if recordLease, err = c.grant(r.Claim.nextLease(), next.TTL+recordTTL); err != nil {
			return 0, 0, err
		}
	}
	switch {
	case status == Passing && r.Leader:
		endpointLease = r.LeaderLease
	case status == Passing && endpointLease == 0:
		endpointLease, err = c.grant(0, next.TTL)
	}
	return recordLease, endpointLease, err
}

func (r *Registration) status(drained bool) Status {
	switch {
	case drained:
		return Drained
	case r.Failing != "":
		return Failing
	case r.Leader && r.LeaderLease == 0:
		return Standby
	}
	return Passing
}

// record returns the record of r, without Lease and Since.
func (r *Registration) record() record {
	return record{
		Addr: r.Addr, Weight: r.Weight, Tags: r.Tags, Meta: r.Meta, Note: r.Note, Owner: r.Owner, Failing: r.Failing,
		Leader: r.Leader, Also: slices.Sorted(maps.Keys(r.Also)), TTL: int64(r.TTL / time.Second),
	}
}

func (r *Registration) endpoint() []byte {
	e := endpoint{Addr: r.Addr, Weight: r.Weight, TTL: int(DNSTTL / time.Second), Tags: r.Tags, Meta: r.Meta}
	if r.Addr != "" {
		e.Host, e.Port, _ = splitAddr(r.Addr) // Check has accepted it
	}
	return encode(e)
}

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

func encode(value any) []byte {
	b, err := json.Marshal(value)
	if err != nil {
		panic("services: values always encode: " + err.Error())
	}
	return b
}
