package memnet

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const (
	latency = time.Millisecond
	address = "127.0.0.2:1"
)

// A link is a connection between two hosts.
type link struct {
	client, server *Process
	near, far      net.Conn
}

func connect(t *testing.T) (l link) {
	n := New(1, latency)
	l.client, l.server = n.Host(netip.MustParseAddr("127.0.0.1")).Start(), n.Host(netip.MustParseAddr("127.0.0.2")).Start()
	listener, err := l.server.Listen(t.Context(), "tcp", address)
	if err == nil {
		l.near, err = l.client.Dial(t.Context(), "tcp", address)
	}
	if err == nil {
		l.far, err = listener.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestConn_DeliversInOrderOrFails(t *testing.T) {
	forMinute := func(end func()) { time.AfterFunc(time.Minute, end) }
	for name, test := range map[string]struct {
		fault func(link)
		took  time.Duration
		err   error // nil: all bytes arrive
	}{
		"no fault":  {func(link) {}, 0, nil},
		"cut off":   {func(l link) { forMinute(l.client.host.CutOff()) }, time.Minute, nil},
		"separated": {func(l link) { forMinute(l.server.host.Separate(l.client.host)) }, time.Minute, nil},
		"frozen":    {func(l link) { forMinute(l.server.host.Freeze()) }, time.Minute, nil},
		"hung":      {func(l link) { l.client.host.Hang() }, keepaliveTimeout, syscall.ETIMEDOUT},
		"reset":     {func(l link) { l.server.host.Reset(100) }, 0, syscall.ECONNRESET},
		"killed":    {func(l link) { l.server.Kill() }, 0, net.ErrClosed},
		"deadline":  {func(l link) { l.far.SetDeadline(time.Now().Add(latency / 2)) }, 0, os.ErrDeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, began := connect(t), time.Now()
				test.fault(l)
				for _, part := range []string{"a", "b", "c"} {
					io.WriteString(l.near, part)
				}
				l.client.Kill()
				got, err := io.ReadAll(l.far)
				if took := time.Since(began).Round(time.Second); !errors.Is(err, test.err) || took != test.took || (string(got) == "abc") != (err == nil) {
					t.Errorf("read %q and %v after %v, want %v after %v", got, err, took, test.err, test.took)
				}
			})
		})
	}
}

func TestDial_WaitsForARouteAndNeedsAListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := connect(t), time.Now()
		time.AfterFunc(time.Minute, l.server.host.CutOff())
		l.server.Kill()
		if _, err := l.client.Dial(t.Context(), "tcp", address); !errors.Is(err, syscall.ECONNREFUSED) || time.Since(began) < time.Minute {
			t.Errorf("got %v after %v, want a refusal after a minute", err, time.Since(began))
		}
	})
}

func TestDial_TimesOutWithoutAResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := New(1, time.Millisecond).Host(netip.MustParseAddr("127.87.0.1")).Start(), time.Now()
		_, err := p.Dial(t.Context(), "tcp", "127.87.0.2:80")
		if !errors.Is(err, syscall.ETIMEDOUT) || time.Since(began) != connectTimeout {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestConnections_AreNotAbandonedByAFrozenHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t)
		thaw := l.server.host.Freeze()
		l.far.Close()
		_, during := l.client.Connections()
		thaw()
		if _, after := l.client.Connections(); during != 0 || after != 1 {
			t.Errorf("%d connections are abandoned during the freeze, and %d after it", during, after)
		}
	})
}
