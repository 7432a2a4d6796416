// Package proxytest runs a proxy within the process of a test.
package proxytest

import (
	"cmp"
	"context"
	"net"
	"testing"

	"github.com/kvorum/kvorum/internal/proxy"
)

// Start runs a proxy until the test ends, and returns its address. By default, it listens on a free loopback port.
func Start(t testing.TB, o proxy.Options) string {
	t.Helper()
	listening, ended := make(chan net.Addr, 1), make(chan error, 1)
	o.Listen = cmp.Or(o.Listen, "127.0.0.1:0")
	o.Listening = func(addr net.Addr) { listening <- addr }
	ctx, stop := context.WithCancel(context.Background()) // the proxy outlives the cleanups of its clients
	go func() { ended <- proxy.Run(ctx, o) }()
	select {
	case addr := <-listening:
		t.Cleanup(func() {
			stop()
			if err := <-ended; err != nil {
				t.Errorf("the proxy has failed: %v", err)
			}
		})
		return addr.String()
	case err := <-ended:
		stop()
		t.Fatalf("start the proxy: %v", err)
		return ""
	}
}
