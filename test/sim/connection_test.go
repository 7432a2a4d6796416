//go:build process

package sim

// connections are those between the members. As in package peer, a member sends only on connections of
// its own: it dials the other member or, if that is impossible, has the other one open the connection. A
// connection lasts until one of its processes ends, so it outlives a firewall that appears later.
type connections struct {
	w       *world
	blocked map[link]bool   // the first member cannot dial the second one
	open    map[link][2]int // the runs of both processes
}

// dials reports whether a member could dial another one.
func (c *connections) dials(l link) bool { return !c.blocked[l] && l.to != c.w.hidden }

// ready reports whether a member has a connection for messages to another one. Members connect as soon
// as they can, not only when they send.
func (c *connections) ready(l link) bool {
	from, to := c.w.member(l.from), c.w.member(l.to)
	if from == nil || to == nil || !from.up || !to.up {
		return false
	}
	runs, back := [2]int{from.run, to.run}, link{l.to, l.from}
	cut := c.w.network.cut
	switch {
	case c.open[l] == runs:
		return true
	case cut[l] || cut[back] || from.paused || to.paused: // a handshake needs both directions, and both processes
		return false
	case c.dials(l):
	case c.dials(back):
		c.w.mark("connection opened by the other side")
	default:
		return false
	}
	c.open[l] = runs
	return true
}
