package services

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/singleflight"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// policyInterval is how soon a change of permissions applies to the catalog.
const policyInterval = 2 * time.Second

// requestTimeout limits the calls of one request to the store, except for the wait of a long poll.
const requestTimeout = 7 * time.Second

// policy says what clients without a login may read.
type policy struct {
	open     bool                 // authentication is disabled
	readable []*authpb.Permission // the DNS role's read permissions, sorted by key
	problem  string               // why the DNS role cannot be read
}

// updatePolicy reloads m.policy from the store. While the cluster is down, the previous policy stays in effect.
func (m *Module) updatePolicy(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	auth := pb.NewAuthClient(m.host.Store.Conn)
	status, err := auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
	if err != nil && !kvstore.Denied(err) {
		return
	}
	p := &policy{open: err == nil && !status.Enabled}
	if name := m.dnsRole.Load(); name != nil && !p.open {
		role, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: *name})
		if kvstore.Denied(err) || kvstore.Is(err, rpctypes.ErrRoleNotFound) {
			if p.problem = err.Error(); m.policy.Load() == nil || m.policy.Load().problem != p.problem {
				m.host.Logger.Warn("DNS shows no services: the role in --dns-role must exist, "+
					"and the user of a proxy must have it", "role", *name, "error", err)
			}
		} else if err != nil {
			m.policy.CompareAndSwap(openPolicy, p) // the role is unreadable, but authentication is on: end open access
			return
		}
		p.readable = slices.DeleteFunc(role.GetPerm(), func(p *authpb.Permission) bool {
			return p.PermType == authpb.Permission_WRITE || len(p.RangeEnd) == 0
		})
		slices.SortFunc(p.readable, func(a, b *authpb.Permission) int { return slices.Compare(a.Key, b.Key) })
	}
	if p.open {
		p = openPolicy
	}
	m.policy.Store(p)
}

var openPolicy = &policy{open: true}

// covers reports whether the permissions together contain a range.
func (p *policy) covers(key, end string) bool {
	for _, perm := range p.readable {
		if string(perm.Key) > key {
			break
		}
		if string(perm.RangeEnd) == "\x00" || string(perm.RangeEnd) >= end {
			return true
		}
		key = max(key, string(perm.RangeEnd))
	}
	return false
}

// permits remembers which callers may read which services.
type permits struct {
	mu    sync.Mutex
	known map[permitKey]permit

	checks singleflight.Group // merges concurrent checks: one change wakes many watchers with the same credentials
}

type permitKey struct{ caller, service string }

type permit struct {
	checked time.Time
	denied  bool
}

const permitsMax = 100_000

func (p *permits) get(key permitKey) (permit, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known, ok := p.known[key]
	return known, ok
}

func (p *permits) set(key permitKey, value permit) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.known == nil || len(p.known) >= permitsMax {
		p.known = map[permitKey]permit{}
	}
	p.known[key] = value
}

func (p *permits) forget(key permitKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.known, key)
}

// mayRead returns nil if the caller may read a service, or all if name is empty. The store decides; while it is
// unavailable, its last decision for the same credentials holds.
func (m *Module) mayRead(r *route.Request, name string) error {
	if m.policy.Load() == openPolicy {
		return nil
	}
	key := permitKey{r.Caller, name}
	last, known := m.permits.get(key)
	if !known || (time.Since(last.checked) > policyInterval && !m.stale.Load()) {
		timeout := requestTimeout
		if known {
			timeout = time.Second // if the store is down, fall back to the cached decision quickly
		}
		_, err, _ := m.permits.checks.Do(name+" "+r.Caller, func() (any, error) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), timeout)
			defer cancel()
			from, end := Range(name)
			return r.Store.KV.Range(ctx,
				&pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(end), CountOnly: true, Serializable: true})
		})
		switch {
		case kvstore.NeedsLogin(err):
			m.permits.forget(key)
			return err
		case err == nil, kvstore.Denied(err):
			last = permit{checked: time.Now(), denied: err != nil}
			m.permits.set(key, last)
		case !known:
			return err
		}
	}
	if last.denied {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return nil
}
