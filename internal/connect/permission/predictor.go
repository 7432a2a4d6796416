package permission

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// predictionAge is how long a Predictor relies on the permissions that it has read.
const predictionAge = 30 * time.Second

// A Predictor tells whether a read would be denied, for reads that a client can do without: the audit log records each denial.
// It is safe for concurrent use.
//
// A wrong "no" is worse than a denial, because the client would then ignore a rollout or a folder's stages. And the permissions
// that a client sees may be wrong behind a namespace: etcd's proxy ignores extension.ClipHeader, and shows permissions
// with the namespace. So a Predictor relies on them only if the server confirms that they are whole, and if they also explain the
// access that the client is known to need.
type Predictor struct {
	// Immutable.
	auth    pb.AuthClient
	user    func(context.Context) string
	timeout time.Duration
	needed  []string

	lock     chan struct{} // capacity 1: protects the fields below, and is held while they are read from the cluster
	held     *Held         // nil: nothing is certain to be denied
	revision uint64        // of users and roles, when held was read
	checked  time.Time
}

// NewPredictor returns a Predictor for a client that must read the keys with some prefixes anyway. user returns the name of
// its user, or "" if that is unknown. The timeout limits each inquiry.
func NewPredictor(auth pb.AuthClient, user func(context.Context) string, timeout time.Duration, needed ...string) *Predictor {
	return &Predictor{auth: auth, user: user, timeout: timeout, needed: needed, lock: make(chan struct{}, 1)}
}

// MayRead returns false only if the user certainly may not read all keys with a prefix.
func (p *Predictor) MayRead(ctx context.Context, prefix string) bool {
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	case <-ctx.Done():
		return true
	}
	if time.Since(p.checked) > predictionAge {
		p.held, p.checked = p.read(ctx), time.Now()
	}
	if p.held == nil || slices.ContainsFunc(p.needed, func(needed string) bool { return !p.held.reads(needed) }) {
		return true
	}
	return p.held.reads(prefix)
}

// read returns the user's permissions, or nil if they are unknown, or if authentication is disabled. While users and roles
// are unchanged, it makes one request, as the denied read would.
func (p *Predictor) read(ctx context.Context) *Held {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	status, err := p.auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
	if err != nil || !status.Enabled {
		return nil
	}
	if p.held != nil && status.AuthRevision == p.revision {
		return p.held
	}
	user := p.user(ctx)
	if user == "" {
		return nil
	}
	held, err := HeldBy(ctx, p.auth, user)
	if err != nil || held.mayLackSome {
		return nil
	}
	p.revision = status.AuthRevision
	return &held
}
