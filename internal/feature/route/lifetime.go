package route

import (
	"context"
	"net/http"
	"sync"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// ErrStopping rejects work that a host which is shutting down could not finish.
var ErrStopping = kvstore.Errorf(http.StatusServiceUnavailable, "the server is shutting down")

// A Lifetime has the work of a Module that must finish before its Run returns. It is safe for concurrent use.
type Lifetime struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // orders cancel and the additions to running
	running sync.WaitGroup
}

// NewLifetime returns a Lifetime that admits work until End is called.
func NewLifetime() *Lifetime {
	l := new(Lifetime)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Context returns a context that End cancels.
func (l *Lifetime) Context() context.Context { return l.ctx }

// Admit makes End wait for a call of Done. It returns false if End has been called.
func (l *Lifetime) Admit() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	l.running.Add(1)
	return true
}

// Done ends the work of one successful Admit.
func (l *Lifetime) Done() { l.running.Done() }

// Go runs admitted work in a new goroutine. It returns false if End has been called.
func (l *Lifetime) Go(work func()) bool {
	if !l.Admit() {
		return false
	}
	go func() {
		defer l.Done()
		work()
	}()
	return true
}

// End rejects further work, cancels the context, and waits for the work that was admitted.
func (l *Lifetime) End() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.running.Wait()
}
