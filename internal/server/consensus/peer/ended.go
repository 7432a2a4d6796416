package peer

import (
	"errors"
	"net"
	"syscall"
)

// noteEnd detects that the process of the member has ended. The kernel then
// closes its connections and refuses new ones. Either sign alone proves little:
// networks break connections, and a port may be closed for other reasons.
//
// connected reports whether err ended a connection, or an attempt to connect.
func (s *sender) noteEnd(connected bool, err error) {
	if connected {
		var failure net.Error
		dialable := s.to.status().DialError == nil // if dialing already fails, a later ECONNREFUSED proves nothing
		s.closed = dialable && (!errors.As(err, &failure) || !failure.Timeout())
		return
	}
	if s.closed && errors.Is(err, syscall.ECONNREFUSED) {
		s.closed = false
		s.to.p.o.ProcessEnded(s.to.id)
	}
}
