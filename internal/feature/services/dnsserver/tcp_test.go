package dnsserver

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// serveTCP returns a function that connects to a server with a limit of connections.
func serveTCP(t *testing.T, limit int) (dial func() *dns.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(t.Context(), func() { l.Close() })
	var wg sync.WaitGroup
	h := testHandler()
	wg.Go(func() { (&streams{limit: limit}).serve(t.Context(), l, h) })
	t.Cleanup(wg.Wait)
	return func() *dns.Conn {
		conn, err := dns.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		return conn
	}
}

// ask sends queries without waiting, and returns how many are answered.
func ask(conn *dns.Conn, queries int) (answered int) {
	for range queries {
		_ = conn.WriteMsg(new(dns.Msg).SetQuestion("web.service.z.", dns.TypeA)) // ReadMsg fails too
	}
	for ; answered < queries; answered++ {
		if r, err := conn.ReadMsg(); err != nil || len(r.Answer) != 2 {
			break
		}
	}
	return answered
}

func TestTCP_AnswersPipelinedQueries(t *testing.T) {
	if n := ask(serveTCP(t, 1)(), 300); n != 300 {
		t.Errorf("%d of 300 queries are answered", n)
	}
}

func TestTCP_ReplacesTheConnectionThatIsIdleLongest(t *testing.T) {
	dial := serveTCP(t, 2)
	busy, idle := dial(), dial()
	if ask(idle, 1)+ask(busy, 1) != 2 {
		t.Fatal("the first connections are not served")
	}
	if newer, older, oldest := ask(dial(), 1), ask(busy, 1), ask(idle, 1); newer != 1 || older != 1 || oldest != 0 {
		t.Errorf("answers: %d on the new connection, %d on the busy one, %d on the idle one", newer, older, oldest)
	}
}
