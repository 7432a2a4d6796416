package dnsserver

import (
	"errors"
	"fmt"
	"net"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// datagrams is the UDP socket of a server. The library's server starts a goroutine for each query, which costs more
// than a response from memory, so a few readers serve it instead.
type datagrams struct {
	*net.UDPConn
	wildcard bool // a response must name the address that the query was sent to as its source
}

func newDatagrams(c *net.UDPConn) datagrams {
	if !c.LocalAddr().(*net.UDPAddr).IP.IsUnspecified() {
		return datagrams{UDPConn: c}
	}
	// One of the families may be missing. Where neither reports the address, the system chooses the source.
	err4 := ipv4.NewPacketConn(c).SetControlMessage(ipv4.FlagDst, true)
	err6 := ipv6.NewPacketConn(c).SetControlMessage(ipv6.FlagDst, true)
	return datagrams{UDPConn: c, wildcard: err4 == nil || err6 == nil}
}

// serve responds to one query after the other until the socket is closed.
func (d datagrams) serve(h *handler) error {
	in, out := make([]byte, udpBytesMax), make([]byte, 4*udpBytesMax)
	for {
		var temporary interface{ Temporary() bool }
		switch err := d.exchange(h, in, out); {
		case err == nil, errors.As(err, &temporary) && temporary.Temporary():
		case errors.Is(err, net.ErrClosed):
			return nil
		default:
			return fmt.Errorf("serve DNS: %w", err)
		}
	}
}

// exchange serves one query. It ignores a failure to send the response, which the client will request again.
func (d datagrams) exchange(h *handler, in, out []byte) error {
	if d.wildcard {
		n, session, err := dns.ReadFromSessionUDP(d.UDPConn, in)
		if response := h.respondPacked(in[:max(n, 0)], out, true); err == nil && response != nil {
			_, _ = dns.WriteToSessionUDP(d.UDPConn, response, session)
		}
		return err
	}
	n, client, err := d.ReadFromUDPAddrPort(in)
	if response := h.respondPacked(in[:max(n, 0)], out, true); err == nil && response != nil {
		_, _ = d.WriteToUDPAddrPort(response, client)
	}
	return err
}
