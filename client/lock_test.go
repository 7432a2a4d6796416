package client

import (
	"errors"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/tenure"
)

// After a pause of the process, Unlock may run before the goroutine that ends the lock's context.
func TestUnlock_ReportsALossThatTheContextDoesNotShowYet(t *testing.T) {
	c, err := NewFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	l, err := c.Lock(t.Context(), t.Name(), nil)
	if err != nil {
		t.Fatal(err)
	}
	l.held.End(tenure.ErrExpiring)
	if err := l.Unlock(); !errors.Is(err, ErrLost) {
		t.Errorf("got the error %v, want ErrLost", err)
	}
}
