package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/system/pause"
)

var (
	// ErrLocked is the error of a request with LockOptions.NoWait if another client holds the lock.
	ErrLocked = errors.New("not acquired")

	// ErrLost is the cause with which the context of a lock or a job ends if another client may soon get it.
	ErrLost = errors.New("kvorum: the lock or claim was lost")

	// ErrNoLeader is the error of [Client.Leader] for an election without candidates.
	ErrNoLeader = errors.New("the election has no leader")
)

// LockOptions configures [Client.Lock] and [Client.Campaign]. A nil pointer selects the defaults.
type LockOptions struct {
	TTL    time.Duration // time after which a holder that cannot reach the cluster is replaced; default 10 s
	NoWait bool          // fail with ErrLocked instead of waiting

	// MinHold is the least time for which the lock is held: an earlier Unlock waits for it, unless the client is closed. With NoWait,
	// it makes a job that several machines start within that time run once.
	MinHold time.Duration
}

// Lock is a held lock, or the leadership of an election. It excludes the command-line client, the HTTP API and etcd's
// package concurrency too.
type Lock struct {
	client  *Client
	held    *lock.Held
	ctx     context.Context
	release func()
	minEnd  time.Time // the end of LockOptions.MinHold
}

// Lock waits for a lock, and renews it until Unlock. Clients get it in the order of their requests. ctx limits only the
// wait: do the work with [Lock.Context].
func (c *Client) Lock(ctx context.Context, name string, o *LockOptions) (*Lock, error) {
	return c.Campaign(ctx, name, "", o)
}

// Campaign is [Client.Lock] with a value that [Client.Leader] returns to others, such as an address. Unlock resigns.
func (c *Client) Campaign(ctx context.Context, name, value string, o *LockOptions) (*Lock, error) {
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	o = cmp.Or(o, new(LockOptions))
	held, err := c.hold(ctx, name, value, o)
	if err != nil {
		return nil, failed(ctx, "lock", name, err)
	}
	holding, cancel := whileHeld(c.open, held.Tenure)
	detach := context.AfterFunc(c.conn.Ctx(), held.Close)
	return &Lock{client: c, held: held, ctx: holding, release: func() { detach(); cancel() }, minEnd: time.Now().Add(o.MinHold)}, nil
}

func (c *Client) hold(ctx context.Context, name, value string, o *LockOptions) (*lock.Held, error) {
	r := lock.Request{Name: name, Value: value, TTL: cmp.Or(o.TTL, 10*time.Second), Wait: lock.Forever, Timeout: c.conn.Timeout}
	switch {
	case name == "":
		return nil, errors.New("the name must not be empty")
	case r.TTL < time.Second:
		return nil, errors.New("TTL must be at least one second")
	case o.MinHold < 0:
		return nil, errors.New("MinHold must not be negative")
	case o.NoWait:
		r.Wait = 0
	}
	r.Client, r.Spares = thisProcess(), c.spares
	var retry pause.Backoff
	for {
		held, err := lock.Hold(ctx, c.conn.Store, r)
		if errors.As(err, new(*lock.BusyError)) {
			return nil, fmt.Errorf("%w: %w", ErrLocked, err)
		}
		outage := failover.Transient(err) || errors.Is(err, lock.ErrDropped)
		if !outage || o.NoWait || !retry.Wait(ctx) {
			return held, err
		}
	}
}

// thisProcess describes a holder to operators.
var thisProcess = sync.OnceValue(func() lock.Client {
	host, _ := os.Hostname() // the description is optional
	return lock.Client{Host: host, PID: os.Getpid(), Command: filepath.Base(os.Args[0])}
})

// Leader returns the value of the leader of an election.
func (c *Client) Leader(ctx context.Context, name string) (string, error) {
	l, err := lock.Get(ctx, c.conn.Store, name)
	if err != nil || len(l.Holders) == 0 || l.Holders[0].Foreign {
		return "", failed(ctx, "read the leader of", name, cmp.Or(err, ErrNoLeader))
	}
	return l.Holders[0].Value, nil
}

// Context returns a context that ends with Unlock, with [Client.Close], or with the cause [ErrLost]. If renewals fail, it
// ends a quarter of the TTL, at most 3 s, before the lock can expire. Only fencing protects against a paused process.
func (l *Lock) Context() context.Context { return l.ctx }

// Token returns the fencing token, which increases with each holder.
func (l *Lock) Token() int64 { return l.held.Token }

// Fence returns a condition for transactions that is true only while the lock is held.
func (l *Lock) Fence() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(l.held.Key), "=", l.held.Token)
}

// Unlock releases the lock once LockOptions.MinHold has passed. Call it also after a loss: it then returns [ErrLost], because another
// holder may have run at the same time. After any other error, the lock expires instead.
func (l *Lock) Unlock() error {
	if rest := time.Until(l.minEnd); rest > 0 {
		if _, end, err := l.client.begin(context.Background()); err == nil {
			defer end() // Close ends the pause, and waits for the release
			pause.For(l.ctx, rest)
		}
	}
	if l.held.Err() != nil {
		<-l.ctx.Done() // it ends on another goroutine, which may not have run since a pause of the process
	}
	l.release()
	ctx := context.Background()
	err := l.held.Release(ctx)
	if lost := context.Cause(l.ctx); errors.Is(lost, ErrLost) {
		err = lost
	}
	return failed(ctx, "unlock", l.held.Name, err)
}

// whileHeld returns a context that also ends when a tenure is lost.
func whileHeld(parent context.Context, t *tenure.Tenure) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	t.AfterLoss(func(cause error) { cancel(fmt.Errorf("%w, because %w", ErrLost, cause)) })
	return ctx, func() { cancel(nil) }
}
