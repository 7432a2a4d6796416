package listen

import (
	"errors"
	"fmt"
	"net/netip"
	"time"
)

const (
	// At the connection limit, a connection that has been idle for silentFor may be closed to admit a new connection.
	// Its address must hold at least Max/greedyShare connections, or at least 2n+greedyLead, where the new client's
	// address holds n. The second rule covers a connection leak that many hosts share.
	greedyShare = 4
	greedyLead  = 16
	silentFor   = 2 * time.Second

	// candidatesMax bounds the search for a silent connection.
	candidatesMax = 256
)

var epoch = time.Now()

var errSilent = errors.New("listen: too many open connections: closed an idle one from the address that holds the most")

// touch records that the client has sent something. p may be nil.
func (p *slot) touch() {
	if p != nil {
		p.active.Store(int64(time.Since(epoch)))
	}
}

// silent returns a connection of the busiest address that a new one from host may displace, or nil. It
// prefers the one that has been silent longest. l.mu is held.
func (l *Limit) silent(host netip.Addr) (found *slot) {
	own := 0
	if slots := l.byHost()[host]; slots != nil {
		own = slots.Len()
	}
	_, held := l.busiest()
	if held == nil || held.Len() < max(2, min(l.Max/greedyShare, 2*own+greedyLead)) {
		return nil
	}
	oldest := int64(time.Since(epoch) - silentFor)
	for range min(held.Len(), candidatesMax) {
		p := held.Front().Value.(*slot)
		held.MoveToBack(p.ofHost) // the next search continues here
		if active := p.active.Load(); p.client && active < oldest {
			found, oldest = p, active
		}
	}
	return found
}

// full returns errFull with the busiest address. l.mu is held.
func (l *Limit) full() error {
	if host, held := l.busiest(); held != nil {
		return fmt.Errorf("%w; %s holds %d", errFull, host, held.Len())
	}
	return errFull
}
