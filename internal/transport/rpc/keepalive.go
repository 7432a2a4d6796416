package rpc

import (
	"errors"
	"math"
	"math/rand/v2"
	"net"
	"time"

	"golang.org/x/net/http2"
)

const (
	// A graceful shutdown of a connection takes two GOAWAY frames, so that no request
	// in transit is lost. The first announces it. The second names the last stream
	// that is served; it follows when the client has answered a ping, or after
	// shutdownTimeout.
	shutdownTimeout = 5 * time.Second

	strikesMax       = 2
	earlyPortion     = 10            // a ping may arrive 1/10 of the interval early, due to network jitter
	idlePingsMin     = 2 * time.Hour // minimum interval between pings of a client without open calls
	ageJitterPortion = 10            // maximum ages vary by 1/10, so that connections do not end together

	parkAfter = time.Second // idle time after which the reader is parked

	// That time doubles whenever a parked reader is woken, so that a client that renews a lease every few seconds does not cost
	// a timer and a new stack each time.
	unparksMax = 3
)

var shutdownPing = [8]byte{'k', 'v', 'l', 'e', 'a', 'v', 'i', 'n'}

// keepalive decides when a connection is pinged, parked and closed. It is guarded by the connection's mu. Times are
// relative to conn.opened.
type keepalive struct {
	timer *time.Timer // nil before the handshake and after the end

	answered bool          // a response was sent since the client's last ping
	strikes  int           // incremented by each early ping, decremented by each timely one
	lastPing time.Duration // when the client last sent a ping
	pinged   bool

	unparks int  // how often the reader was woken, up to unparksMax
	parking bool // tick has interrupted the reader, to park it

	pinging      bool // a ping was sent because the client was silent
	pingingSince time.Duration
	idleSince    time.Duration
	ageMax       time.Duration
	shuttingDown bool // the first GOAWAY was sent
	shutdownAt   time.Duration
	graceEnds    time.Duration
}

var (
	errSilent = errors.New("rpc: the client has been silent")
	past      = time.Unix(1, 0)
)

func (k *keepalive) stop() {
	if k.timer != nil {
		k.timer.Stop()
		k.timer = nil
	}
}

// establish completes the handshake. c.mu is held.
func (c *conn) establish() {
	c.established = true
	c.nc.SetDeadline(time.Time{})
	k := &c.keepalive
	k.graceEnds = forever
	if k.ageMax = c.options.ConnectionAgeMax; k.ageMax != forever {
		portion := k.ageMax / ageJitterPortion
		k.ageMax += time.Duration(rand.Int64N(int64(2*portion)+1)) - portion
	}
	k.idleSince = time.Since(c.opened)
	k.timer = time.AfterFunc(min(c.server.parkAfter, k.ageMax, c.options.ConnectionIdleMax, c.options.KeepaliveInterval), c.tick)
}

// idle is called when the last open call has ended. c.mu is held.
func (c *conn) idle() {
	if c.options.ConnectionIdleMax != forever {
		c.keepalive.idleSince = time.Since(c.opened)
	}
	if c.final {
		c.close()
	}
}

// close ends the connection after lingerTimeout, so that the client can read the last
// frames and close it first. c.mu is held.
func (c *conn) close() {
	if !c.closing {
		c.closing = true
		c.nc.SetReadDeadline(time.Now().Add(lingerTimeout))
	}
}

// tick handles everything that is due, and sets the timer for the next time.
func (c *conn) tick() {
	c.mu.Lock()
	defer c.flush()
	defer c.mu.Unlock()
	k := &c.keepalive
	if k.timer == nil {
		return
	}
	now, next := time.Since(c.opened), forever
	due := func(since, after time.Duration) bool {
		if after == forever || since == forever {
			return false
		}
		if since+after <= now {
			return true
		}
		next = min(next, since+after-now)
		return false
	}

	idleSince := k.idleSince
	if len(c.calls) > 0 {
		idleSince = now
	}
	if !k.shuttingDown && due(idleSince, c.options.ConnectionIdleMax) {
		c.startShutdown("max_idle")
	}
	if !k.shuttingDown && due(k.ageMax, 0) {
		c.startShutdown("max_age")
		if c.options.ConnectionAgeGrace != forever {
			k.graceEnds = now + c.options.ConnectionAgeGrace
		}
	}
	if k.shuttingDown && !c.final && due(k.shutdownAt, shutdownTimeout) {
		c.finishShutdown()
	}
	lastRead := time.Duration(c.lastRead.Load())
	if !k.parking && !c.closing && due(lastRead, c.server.parkAfter<<k.unparks) {
		k.parking = true
		c.nc.SetReadDeadline(past)
	}
	if k.pinging && lastRead > k.pingingSince {
		k.pinging = false
	}
	if !k.pinging && due(lastRead, c.options.KeepaliveInterval) {
		k.pinging, k.pingingSince = true, now
		c.out.ping(0, [8]byte{})
	}
	if c.out.responses > 0 && !c.closing && due(c.out.progressAt, c.options.WriteTimeout) {
		c.endUnread(now)
		next = min(next, c.options.WriteTimeout)
	}
	if due(k.graceEnds, 0) || (k.pinging && due(k.pingingSince, c.options.KeepaliveTimeout)) {
		c.closing = true
		c.nc.Close()
		return
	}
	if next != forever {
		k.timer.Reset(next)
	}
}

// endUnread ends the calls whose responses have waited too long for the client. c.mu is held.
//
// A load balancer carries many clients on one connection, and withholds only the window of a stream whose client does not
// read. So the connection is closed only if it is blocked as a whole.
func (c *conn) endUnread(now time.Duration) {
	c.server.metrics.refused.Inc()
	if c.out.window <= 0 || c.out.backlog.full() || len(c.out.ready) >= readyMax {
		c.out.goAway(c.lastID, http2.ErrCodeEnhanceYourCalm, "responses are not read")
		c.closeCalls()
		c.close()
		return
	}
	for _, s := range c.calls {
		if s.mustBeRead() && len(s.sending) > 0 && s.sendWindow <= 0 {
			c.resetCall(s, http2.ErrCodeEnhanceYourCalm)
		}
	}
	c.out.progress, c.out.progressAt = 0, now
}

// park reports whether tick has interrupted the read that returned err, so that the
// reader continues with a small stack (see serveRequests).
func (c *conn) park(err error) bool {
	var netErr net.Error
	if c.parked || !errors.As(err, &netErr) || !netErr.Timeout() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.keepalive.parking {
		return false
	}
	if !c.closing { // a closing connection keeps its linger deadline
		c.nc.SetReadDeadline(time.Time{})
	}
	c.parked, c.former = true, formerHead{}
	return true
}

// unpark is called when a parked reader has received something.
func (c *conn) unpark() {
	c.parked = false
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keepalive.parking = false
	c.keepalive.unparks = min(c.keepalive.unparks+1, unparksMax)
	if c.keepalive.timer != nil {
		c.keepalive.timer.Reset(c.server.parkAfter)
	}
}

// shutdown ends the connection as soon as its open calls have ended.
func (c *conn) shutdown(why string) {
	c.mu.Lock()
	if !c.established {
		c.nc.Close()
	} else if c.keepalive.timer != nil {
		c.startShutdown(why)
		c.keepalive.timer.Reset(0)
	}
	c.mu.Unlock()
	c.flush()
}

func (c *conn) startShutdown(why string) {
	k := &c.keepalive
	if k.shuttingDown {
		return
	}
	k.shuttingDown, k.shutdownAt = true, time.Since(c.opened)
	c.out.goAway(math.MaxInt32, http2.ErrCodeNo, why)
	c.out.ping(0, shutdownPing)
}

// finishShutdown refuses further calls.
func (c *conn) finishShutdown() {
	c.final = true
	if c.carrier != nil {
		c.carrier.draining = true
	}
	c.out.goAway(c.lastID, http2.ErrCodeNo, "")
	if len(c.calls) == 0 {
		c.close()
	}
}

func (c *conn) processPing(f *http2.PingFrame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := &c.keepalive
	if f.IsAck() {
		if c.marked(f.Data) {
			return nil
		}
		if k.shuttingDown && !c.final && f.Data == shutdownPing {
			c.finishShutdown()
		}
		return c.uselessFrame()
	}
	c.out.ping(http2.FlagPingAck, f.Data)

	now := time.Since(c.opened)
	intervalMin := c.options.PingIntervalMin
	if len(c.calls) == 0 && !c.options.PingWithoutStream {
		intervalMin = idlePingsMin
	}
	switch {
	case k.answered:
		k.answered, k.strikes = false, 0
	case k.pinged && now-k.lastPing < intervalMin-intervalMin/earlyPortion:
		k.strikes++
	case k.strikes > 0: // forgive a ping that only seemed early because its predecessor was delayed
		k.strikes--
	}
	k.pinged, k.lastPing = true, now
	if k.strikes > strikesMax {
		return connError{http2.ErrCodeEnhanceYourCalm, "too_many_pings"}
	}
	return nil
}
