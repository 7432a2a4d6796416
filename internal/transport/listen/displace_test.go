package listen

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

type fromHost struct {
	net.Conn
	host   byte
	closed bool
}

func (c *fromHost) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host)} }
func (c *fromHost) Close() error         { c.closed = true; return nil }

func TestLimit_DisplacesSilentConnectionsOfTheBusiestAddress(t *testing.T) {
	const reserve = 1
	l := NewLimit(8+reserve, new(metric.Registry))
	open := func(host byte) (*slot, error) { return l.add(&fromHost{host: host}, reserve, new(metric.Gauge)) }
	var slots []*slot
	for _, host := range []byte{1, 2, 2, 2, 2, 2, 2, 2} {
		p, err := open(host)
		if err != nil {
			t.Fatal(err)
		}
		p.keep()
		slots = append(slots, p)
	}
	slots[0].active.Add(-int64(10 * silentFor))
	for _, p := range slots[1:] {
		p.active.Add(int64(1000 * silentFor)) // however slowly the test runs
	}
	if _, err := open(3); !errors.Is(err, errFull) || !strings.Contains(err.Error(), "10.0.0.2 holds 7") {
		t.Fatalf("all connections of the busiest address are in use: %v", err)
	}
	slots[4].active.Add(-int64(1002 * silentFor))
	if p, err := open(3); err != nil || p.displaced == nil {
		t.Fatal(err)
	}
	for i, p := range slots {
		if closed := p.conn.(*fromHost).closed; closed != (i == 4) {
			t.Errorf("connection %d: closed is %v", i, closed)
		}
	}
}

func TestLimit_AdmitsAProbeWhenManyHostsLeak(t *testing.T) {
	const hosts, each, reserve = 10, 20, 1
	l := NewLimit(hosts*each+reserve, new(metric.Registry))
	open := func(host int) (*slot, error) { return l.add(&fromHost{host: byte(host)}, reserve, new(metric.Gauge)) }
	for i := range hosts * each {
		p, err := open(i % hosts)
		if err != nil {
			t.Fatal(err)
		}
		p.keep()
		p.active.Add(-int64(2 * silentFor))
	}
	if _, err := open(0); !errors.Is(err, errFull) {
		t.Errorf("a host that has its share: %v", err)
	}
	if p, err := open(hosts); err != nil || p.displaced == nil {
		t.Errorf("a host without connections: %v", err)
	}
}
