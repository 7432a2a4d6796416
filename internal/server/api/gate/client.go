package gate

import (
	"context"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

const (
	// clientsMax bounds the memory of the table of clients. Further clients share one entry, and never wait.
	clientsMax = 16_384

	// forgetAfter is how long the table keeps a client that has no watchers and makes no requests.
	forgetAfter = 10 * time.Minute

	// sweepInterval is the minimum time between two searches for clients to forget.
	sweepInterval = 10 * time.Second

	// stampPrecision limits how often calls write their time to memory that all processors read.
	stampPrecision = 100 * time.Millisecond
)

// ClientID identifies a client: by its user, or by its IP address if it has no user. Clients on
// Unix sockets without a user have the zero ID.
type ClientID struct {
	User    string
	Address netip.Addr
}

// Client is the unit of fair scheduling. Its methods may be called concurrently.
type Client struct {
	// Immutable.
	ClientID
	name  string // see ClientID.Name
	table *clientTable

	account  usage.Account
	watchers [keyspace.QuotaClasses]atomic.Int64

	// In nanoseconds since the table was created.
	found    atomic.Int64 // the last lookup in the table
	competed atomic.Int64 // the last read or write of keys
	dropped  atomic.Bool  // the client was removed from the table

	windows [resources]window
}

// Watchers returns the counter of the client's open watchers on this member.
func (c *Client) Watchers(class keyspace.QuotaClass) *atomic.Int64 { return &c.watchers[class] }

func (c *Client) hasWatchers() bool {
	for class := range c.watchers {
		if c.watchers[class].Load() != 0 {
			return true
		}
	}
	return false
}

// clientTable holds the recent clients of a member.
type clientTable struct {
	// Immutable.
	created  time.Time
	sizes    [resources]windowSize
	overflow *Client
	cluster  *Client // the member's own requests, which never wait

	ledger usage.Ledger

	// The last two clients that have read or written keys, the latest first. Written under mu.
	competitors [2]atomic.Pointer[Client]

	mu struct {
		sync.RWMutex
		byID  map[ClientID]*Client
		swept time.Time
	}
}

func newClientTable(sizes [resources]windowSize, now time.Time) *clientTable {
	t := &clientTable{created: now.Add(-forgetAfter), sizes: sizes} // so that a zero stamp is old
	t.overflow, t.cluster = &Client{table: t}, &Client{table: t}
	t.mu.byID = map[ClientID]*Client{}
	return t
}

// stamp stores now in last, unless that is recent, and reports whether it did.
func (t *clientTable) stamp(last *atomic.Int64, now time.Time) bool {
	if t.age(last, now) < stampPrecision {
		return false
	}
	last.Store(int64(now.Sub(t.created)))
	return true
}

func (t *clientTable) age(stamp *atomic.Int64, now time.Time) time.Duration {
	return now.Sub(t.created) - time.Duration(stamp.Load())
}

// find returns the client with an ID, and adds it if it is new.
func (t *clientTable) find(id ClientID, now time.Time) *Client {
	t.mu.RLock()
	c := t.mu.byID[id]
	if c != nil {
		t.stamp(&c.found, now) // under the lock, so that no sweep drops it now
	}
	t.mu.RUnlock()
	if c != nil {
		return c
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.sweep(now)
	if c = t.mu.byID[id]; c == nil {
		if len(t.mu.byID) >= clientsMax {
			return t.overflow
		}
		c = &Client{ClientID: id, name: id.Name(), table: t}
		t.mu.byID[id] = c
	}
	t.stamp(&c.found, now)
	return c
}

// sweep drops the clients that are gone. The caller holds t.mu.
func (t *clientTable) sweep(now time.Time) {
	if now.Sub(t.mu.swept) < sweepInterval {
		return
	}
	t.mu.swept = now
	for id, c := range t.mu.byID {
		idle := min(t.age(&c.found, now), t.age(&c.competed, now)) > forgetAfter
		if idle && !c.hasWatchers() && c.account.Idle() {
			c.dropped.Store(true)
			delete(t.mu.byID, id)
		}
	}
}

// Clients finds the Client of a request, and reports the usage of all of them.
type Clients struct {
	// Immutable.
	backend Backend
	limiter *Limiter
	auth    *Auth
	table   *clientTable
}

func newClients(o Options, b Backend, limiter *Limiter, auth *Auth) *Clients {
	sizes := windowSizes(runtime.GOMAXPROCS(0), o.Requests.MaxLargeReads)
	return &Clients{backend: b, limiter: limiter, auth: auth, table: newClientTable(sizes, time.Now())}
}

// knownClient is the client of a connection, as long as the users do not change.
type knownClient struct {
	*Client
	users *state.Users
}

type clientKey struct{}

// Of returns the client of a request. It does not block, and it does not authorize: a request
// with invalid credentials belongs to its address.
func (cs *Clients) Of(ctx context.Context) *Client {
	return rpc.Caller(ctx, func(last any) bool {
		known := last.(*knownClient)
		return known.users == cs.backend.View().Users() && !known.dropped.Load()
	}, func() any {
		if known := ctx.Value(clientKey{}); known != nil {
			return known
		}
		return cs.findClient(ctx, func() netip.Addr {
			address, _ := netip.ParseAddr(rpc.ClientHost(ctx))
			return address
		})
	}).(*knownClient).Client
}

// WithClient returns the context of an HTTP request that has its principal, if any, but no peer.
func (cs *Clients) WithClient(ctx context.Context, from net.Addr) (context.Context, *Client) {
	known := cs.findClient(ctx, func() netip.Addr {
		switch from := from.(type) {
		case nil:
			return netip.Addr{}
		case *net.TCPAddr:
			return from.AddrPort().Addr()
		}
		address, _ := netip.ParseAddrPort(from.String())
		return address.Addr()
	})
	return context.WithValue(ctx, clientKey{}, known), known.Client
}

func (cs *Clients) findClient(ctx context.Context, address func() netip.Addr) *knownClient {
	view, now := cs.backend.View(), time.Now()
	known := &knownClient{users: view.Users()}
	p, _, _ := cs.auth.identify(ctx, view, now)
	text, _ := tokenOf(ctx)
	switch {
	case p == state.Cluster || isOwnToken(text):
		known.Client = cs.table.cluster
	case p.User != "":
		known.Client = cs.table.find(ClientID{User: p.User}, now)
	default:
		known.Client = cs.table.find(ClientID{Address: address().Unmap()}, now)
	}
	return known
}

// AdmitWatcher returns the client of a new watcher, and an error if its user has reached its quota in that class.
func (cs *Clients) AdmitWatcher(ctx context.Context, class keyspace.QuotaClass) (*Client, error) {
	c := cs.Of(ctx)
	if limit := cs.backend.View().UserQuota(c.User).Watchers; limit > 0 && c.watchers[class].Load() >= limit {
		return c, cs.limiter.reject(watcherQuota)
	}
	return c, nil
}
