// Package resolve looks up host names, and connects to them, for callers that retry with short timeouts.
//
// A resolver usually waits five seconds for a silent name server before it asks the next one. If a caller's timeout
// canceled the lookup, each attempt would start over at the silent server, and none would succeed. Here a lookup
// outlives its caller, the next attempt joins it, and the result of a slow lookup is kept for a while. Results of quick
// lookups are never kept, so a changed address takes effect at once.
package resolve

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// Timeout limits a lookup. It leaves time for two silent name servers and several search domains.
	Timeout = time.Minute

	slowLookup = 900 * time.Millisecond // just below the shortest timeout that resolv.conf can set
	keepFactor = 6                      // a result is kept for this multiple of the duration of its lookup
)

var (
	addresses lookups[net.IPAddr]
	names     lookups[string]
)

// Addresses returns the addresses of a host. The caller must not change them.
func Addresses(ctx context.Context, host string) ([]net.IPAddr, error) {
	return addresses.get(ctx, host, net.DefaultResolver.LookupIPAddr)
}

// Names returns the host names of an IP address. The caller must not change them.
func Names(ctx context.Context, ip string) ([]string, error) {
	return names.get(ctx, ip, net.DefaultResolver.LookupAddr)
}

// lookups holds the pending and the kept lookups of one kind.
type lookups[T any] struct {
	byName sync.Map // string → *lookup[T]
}

type lookup[T any] struct {
	done    chan struct{} // closed once the other fields are set
	records []T
	err     error
}

type query[T any] func(ctx context.Context, name string) ([]T, error)

func (ls *lookups[T]) get(ctx context.Context, name string, q query[T]) ([]T, error) {
	value, joined := ls.byName.LoadOrStore(name, &lookup[T]{done: make(chan struct{})})
	l := value.(*lookup[T])
	if !joined {
		go ls.run(l, name, q)
	}
	select {
	case <-l.done:
		return l.records, l.err
	case <-ctx.Done():
		return nil, &net.DNSError{
			Name: name, Err: "no response from the name server yet",
			UnwrapErr: ctx.Err(), IsTimeout: errors.Is(ctx.Err(), context.DeadlineExceeded),
		}
	}
}

func (ls *lookups[T]) run(l *lookup[T], name string, q query[T]) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	began := time.Now()
	l.records, l.err = q(ctx, name)

	failure, ok := errors.AsType[*net.DNSError](l.err)
	notFound := ok && failure.IsNotFound
	answered := l.err == nil || notFound
	if took := time.Since(began); answered && took >= slowLookup {
		time.AfterFunc(keepFactor*took, func() { ls.byName.Delete(name) })
	} else {
		ls.byName.Delete(name)
	}
}
