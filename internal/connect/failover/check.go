package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/rpc"
)

// A check is a linearizable read. Unlike a probe, it needs a quorum and a working disk, and identifies the member and its
// cluster. A proxy needs that to report its own health, and to use addresses from the member list. Commands trust their
// endpoints, and make no checks.

const checkTimeout = 1500 * time.Millisecond

// Problems that a check reports.
const (
	otherLineage = "belongs to another cluster than the other endpoints" // only a survey changes the lineage
	noClusterID  = "does not report its cluster ID"                      // a probe would not find out more
)

// Member describes an endpoint according to its latest check.
type Member struct {
	*Endpoint
	ID         uint64 // 0 if it is unknown
	Configured bool
	Healthy    bool
	Usable     bool   // it receives calls if no better endpoint does
	Reason     string // why it is not healthy
}

// Members describes all endpoints, in their order.
func (p *Pool) Members() (all []Member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.mu.endpoints {
		all = append(all, Member{
			Endpoint: e, ID: e.memberID, Configured: !e.discovered,
			Healthy: e.isHealthy(), Usable: p.stateLocked(e) != excluded, Reason: e.problem,
		})
	}
	return all
}

// SetAddresses replaces the endpoints, and reports whether they have changed. New ones are not healthy until a check.
func (p *Pool) SetAddresses(configured, discovered []string) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	former := p.mu.endpoints
	p.mu.endpoints = nil
	for i, address := range slices.Concat(configured, discovered) {
		if find(p.mu.endpoints, address) != nil {
			continue
		}
		e := find(former, address)
		if e == nil {
			e = newEndpoint(address)
			e.problem = "not checked yet"
		}
		e.discovered = i >= len(configured)
		p.mu.endpoints = append(p.mu.endpoints, e)
	}
	for _, e := range former {
		if !slices.Contains(p.mu.endpoints, e) {
			e.abandonLocked(needsHealth)
		}
	}
	return !slices.Equal(former, p.mu.endpoints)
}

func find(endpoints []*Endpoint, address string) *Endpoint {
	if i := slices.IndexFunc(endpoints, func(e *Endpoint) bool { return e.Address == address }); i >= 0 {
		return endpoints[i]
	}
	return nil
}

func (p *Pool) recordDial(address string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := find(p.mu.endpoints, address); e != nil {
		e.dialErr = err
	}
}

// CheckOptions configures Pool.Check. All fields are required.
type CheckOptions struct {
	// BeginRead is called before each read. The function that it returns receives the header of the response.
	BeginRead func() func(cluster uint64, revision int64)

	// Ready reports whether an endpoint passes its readiness probe.
	Ready func(context.Context, *Endpoint) bool

	// Replaced is called if no endpoint is healthy and a configured one belongs to another cluster now. The next check
	// adopts that cluster.
	Replaced func(former uint64)
}

// Check checks all endpoints, and reports whether any has become healthy, unhealthy or foreign.
func (p *Pool) Check(ctx context.Context, o CheckOptions) bool {
	_ = p.awaitCluster(ctx, nil, false) // only writes fail
	var changed atomic.Bool
	var checks sync.WaitGroup
	for _, e := range p.Endpoints() {
		checks.Go(func() {
			if p.check(ctx, e, o) {
				changed.Store(true)
			}
		})
	}
	checks.Wait()
	if former := p.forgetReplacedCluster(); former != 0 {
		o.Replaced(former)
	}
	return changed.Load()
}

func (p *Pool) forgetReplacedCluster() (former uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	replaced := func(e *Endpoint) bool { return !e.discovered && e.foreign && e.problem != otherLineage }
	if slices.ContainsFunc(p.mu.endpoints, replaced) && !slices.ContainsFunc(p.mu.endpoints, (*Endpoint).isHealthy) {
		former, p.mu.cluster = p.mu.cluster, 0
	}
	return former
}

func (p *Pool) check(ctx context.Context, e *Endpoint, o CheckOptions) (changed bool) {
	p.mu.Lock()
	conn, wasHealthy := p.mu.conn, e.isHealthy()
	p.mu.Unlock()

	timed, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	ready := make(chan bool, 1)
	// A read is slow after the time that makes a probe overdue. The rest remains for asking whether the member is only busy.
	slow := time.AfterFunc(checkTimeout/3, func() {
		p.mu.Lock()
		p.suspectLocked(e)
		p.mu.Unlock()
		ready <- wasHealthy && o.Ready(timed, e)
	})
	observe := o.BeginRead()
	// The member must not seem unhealthy because the calls of clients fill the connection.
	urgent := metadata.AppendToOutgoingContext(Pin(timed, e), rpc.Urgent, "true")
	r, err := pb.NewKVClient(conn).Range(urgent, &pb.RangeRequest{Key: []byte("health"), KeysOnly: true}, grpc.WaitForReady(true))
	cancel()
	applying := !slow.Stop() && <-ready && isTimeout(err)
	if ctx.Err() != nil {
		return false
	}
	if err == nil {
		observe(r.GetHeader().GetClusterId(), r.GetHeader().GetRevision())
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	// A long apply delays reads on all members, but not keep-alives, so the last healthy member stays in use.
	if applying && !slices.ContainsFunc(p.mu.endpoints, func(o *Endpoint) bool { return o != e && o.isHealthy() }) {
		return false
	}
	wasHealthy, wasForeign := e.isHealthy(), e.foreign
	e.problem, e.foreign = p.problemLocked(e, r.GetHeader(), err)
	if !e.isHealthy() && !e.foreign && e.problem != noClusterID {
		p.suspectLocked(e)
	}
	if e.isHealthy() == wasHealthy && e.foreign == wasForeign {
		return false
	}
	if wasHealthy {
		e.abandonLocked(needsHealth)
	}
	p.mu.checked.Broadcast()
	return true
}

// problemLocked interprets the response to a check.
//
// Cluster IDs are compared beside the survey, because etcd and members up to 0.7 report no lineage. The first configured
// endpoint that responds defines the ID.
func (p *Pool) problemLocked(e *Endpoint, header *pb.ResponseHeader, err error) (problem string, foreign bool) {
	switch code := status.Code(err); {
	case code == codes.OK:
	case errors.Is(err, errForeign):
		return otherLineage, true
	case code == codes.PermissionDenied, code == codes.Unauthenticated, code == codes.InvalidArgument:
		// It requires authentication, and can serve those who have it.
	case code == codes.DeadlineExceeded && e.dialErr != nil:
		return e.dialErr.Error(), false
	default:
		return cmp.Or(status.Convert(err).Message(), code.String()), false
	}
	cluster := header.GetClusterId()
	if cluster == 0 && e.discovered {
		return noClusterID, false
	}
	if cluster == 0 {
		return "", false
	}
	e.memberID = header.GetMemberId()
	if p.mu.cluster == 0 && !e.discovered {
		p.mu.cluster = cluster
	}
	if cluster != p.mu.cluster {
		return fmt.Sprintf("belongs to another cluster, %x", cluster), true
	}
	return "", false
}

type needsHealthKey struct{}

func needsHealth(c *call) bool { return c.needsHealth }

// AwaitHealthy waits until an endpoint is healthy. A watch or keep-alive stream with the returned context goes to a
// healthy endpoint, and ends with ErrAbandoned when that fails a check, even if no other one works.
func (p *Pool) AwaitHealthy(ctx context.Context) (context.Context, error) {
	for {
		p.mu.Lock()
		checked, found := p.mu.checked.Next(), slices.ContainsFunc(p.mu.endpoints, (*Endpoint).isHealthy)
		p.mu.Unlock()
		if found {
			return context.WithValue(ctx, needsHealthKey{}, true), nil
		}
		select {
		case <-checked:
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}
