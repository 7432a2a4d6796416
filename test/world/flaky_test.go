//go:build process

package world

import (
	"context"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// A client hides short faults from its recipes, and long ones break all of its calls and watches together. The faults in this
// file reach the paths in between, where one call fails and the next succeeds.

// resetConnections breaks random connections of a machine while they are in use. It ends after two TTLs at the latest, since
// the clients of a member are not excused, but may keep returning to it.
func resetConnections(m *machine) (end func()) {
	end = sync.OnceFunc(m.Reset(pick(m.w.newRandom(), []int{2, 5, 15})))
	time.AfterFunc(2*ttl, end)
	return end
}

// failReloads makes the machine's service reject all settings, for a reason that passes.
func failReloads(m *machine) (end func()) { return raise(&m.rejects) }

// A callFault makes gRPC calls of package client time out, as they do when its own retries are exhausted.
type callFault struct {
	percent int
	spared  string // the calls whose method contains it succeed
}

func failCalls(m *machine) (end func()) {
	random := m.w.newRandom()
	f := &callFault{pick(random, []int{30, 100, 100}), pick(random, []string{".KV/", ".Lease/", ".Watch/", ".Watch/"})}
	m.callFault.Store(f)
	return func() { m.callFault.CompareAndSwap(f, nil) }
}

// failsCall reports whether a call fails. If so, it waits, since no real failure takes less than a round trip.
func (m *machine) failsCall(ctx context.Context, method string) bool {
	f := m.callFault.Load()
	if f == nil || strings.Contains(method, f.spared) || m.w.newRandom().IntN(100) >= f.percent {
		return false
	}
	pause.For(ctx, between(m.w.newRandom(), 50*time.Millisecond, 500*time.Millisecond))
	m.w.tally.add("injected failures of calls", 1)
	return true
}

// callFaultOptions returns the options with which a client suffers the machine's callFault. Half of the unary calls
// fail after their execution.
func (m *machine) callFaultOptions() []grpc.DialOption {
	unary := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if !m.failsCall(ctx, method) {
			return invoke(ctx, method, in, out, conn, o...)
		}
		if m.w.newRandom().IntN(2) == 0 {
			_ = invoke(ctx, method, in, out, conn, o...)
		}
		return rpctypes.ErrGRPCTimeout
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		if m.failsCall(ctx, method) {
			return nil, rpctypes.ErrGRPCTimeout
		}
		return open(ctx, desc, conn, method, o...)
	}
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(unary), grpc.WithChainStreamInterceptor(stream)}
}
