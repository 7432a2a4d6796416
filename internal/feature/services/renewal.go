package services

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// renewUnchanged is the fast path for the heartbeat of a passing instance whose registration matches the catalog: it
// renews the leases without reading the keys. If it returns false, the caller must call Heartbeat, which also reports
// any error. The store checks that the client may write the keys of the leases.
//
// A catalog that lags can make a heartbeat miss a change made through another member a moment ago. The next
// heartbeat corrects that.
func (m *Module) renewUnchanged(ctx context.Context, r *route.Request, reg *Registration) bool {
	if !m.loaded.Load() || m.stale.Load() {
		return false
	}
	s, renewed := m.catalog.stored(reg.Service, reg.ID)
	if s.mark != nil || !s.owns(s.keys[endpointKey]) || !s.record.matches(reg) {
		return false
	}
	leases, seconds := []int64{s.record.Lease}, time.Now().Unix()
	if age := seconds - renewed.Load(); age >= recordRenewal || age < 0 {
		leases = append(leases, s.keys[recordKey].Lease)
	}
	send := func(batch []int64) (txn.TTLs, error) { return m.streams.renew(ctx, r, batch) }
	if !m.batches.renew(ctx, r.Caller, leases, send) {
		return false
	}
	if len(leases) > 1 {
		renewed.Store(seconds)
	}
	return true
}

// recordRenewal is the time in seconds between renewals of a record's lease. That lease outlasts the endpoint's by
// recordTTL, so most heartbeats can skip it.
const recordRenewal = 30

func (r *record) matches(reg *Registration) bool {
	return r.Addr == reg.Addr && r.Weight == reg.Weight && r.Note == reg.Note && r.Owner == reg.Owner &&
		r.Failing == reg.Failing && time.Duration(r.TTL)*time.Second == reg.TTL && !r.Leader && len(r.Also) == 0 &&
		slices.Equal(r.Tags, reg.Tags) && maps.Equal(r.Meta, reg.Meta)
}

// streams keeps idle keep-alive streams for further heartbeats with the same credentials.
type streams struct {
	mu         sync.Mutex
	idle       map[string][]*stream // by route.Request.Caller
	count      int
	closed     bool
	generation int // incremented by closeOld
}

type stream struct {
	pb.Lease_LeaseKeepAliveClient
	cancel     context.CancelFunc
	generation int
}

const idleStreamsMax = 256

func (p *streams) renew(ctx context.Context, r *route.Request, leases []int64) (ttls txn.TTLs, err error) {
	s := p.take(r.Caller)
	if s.cancel == nil {
		var streamCtx context.Context
		streamCtx, s.cancel = context.WithCancel(context.Background())
		stop := context.AfterFunc(ctx, s.cancel)
		s.Lease_LeaseKeepAliveClient, err = r.Store.Lease.LeaseKeepAlive(streamCtx)
		stop()
	}
	stop := context.AfterFunc(ctx, s.cancel)
	if err == nil {
		ttls, err = txn.RenewOn(s, leases)
	}
	if !stop() || err != nil || !p.put(r.Caller, s) {
		s.cancel()
	}
	return ttls, err
}

// take returns an idle stream, or one that is not open yet.
func (p *streams) take(caller string) *stream {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.idle[caller]
	if len(idle) == 0 {
		return &stream{generation: p.generation}
	}
	p.idle[caller] = idle[:len(idle)-1]
	p.count--
	return idle[len(idle)-1]
}

func (p *streams) put(caller string, s *stream) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.count >= idleStreamsMax || s.generation != p.generation {
		return false
	}
	if p.idle == nil {
		p.idle = map[string][]*stream{}
	}
	p.idle[caller] = append(p.idle[caller], s)
	p.count++
	return true
}

// closeOld closes the idle streams now, and the streams in use when they are returned. This forces tokens to be checked
// again, which the store does only when a stream is opened.
func (p *streams) closeOld() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, idle := range p.idle {
		for _, s := range idle {
			s.cancel()
		}
	}
	p.idle, p.count = nil, 0
	p.generation++
}

func (p *streams) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.closeOld()
}
