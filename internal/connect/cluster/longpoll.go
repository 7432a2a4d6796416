package cluster

import (
	"slices"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// longPollsMax leaves room for other calls where a connection is limited to 100 streams, the least that RFC 9113 recommends.
const longPollsMax = 64

// longPolls distributes the calls that wait for an event over connections.
type longPolls struct {
	config clientv3.Config // opens another connection; immutable

	mu    sync.Mutex
	lanes []*lane // the first is the Conn itself
}

type lane struct {
	conn  *Conn
	polls int
}

// BeginLongPoll returns the store for a gRPC call that waits for an event. The caller must call end after it.
//
// Load balancers limit the streams of a connection, nginx to 128 by default, and gRPC opens no second one. Beyond that limit, all
// calls of the client would queue behind those that wait, including its renewals and health checks. So further long polls use further
// connections, which stay open until Close.
func (c *Conn) BeginLongPoll() (_ kvstore.Store, end func(), _ error) {
	p := &c.longPolls
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := c.Ctx().Err(); err != nil {
		return kvstore.Store{}, nil, err
	}
	i := slices.IndexFunc(p.lanes, func(l *lane) bool { return l.polls < longPollsMax })
	if i < 0 {
		conn, err := Open(p.config)
		if err != nil {
			return kvstore.Store{}, nil, err
		}
		i, p.lanes = len(p.lanes), append(p.lanes, &lane{conn: conn})
	}
	l := p.lanes[i]
	l.polls++
	return l.conn.Store, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		l.polls--
	}, nil
}

// close closes the further connections. The context of the Conn must have ended.
func (p *longPolls) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.lanes[1:] {
		l.conn.Close()
	}
	p.lanes = p.lanes[:1]
}
