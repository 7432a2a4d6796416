package server

import (
	"io"
	"testing"
	"time"
)

func TestWithDeadline_StartsWithTheShutdown(t *testing.T) {
	stopping := make(chan struct{})
	slow := func() error { time.Sleep(20 * time.Millisecond); return io.EOF }
	if err := withDeadline(stopping, time.Nanosecond, slow); err != io.EOF {
		t.Errorf("before the shutdown: %v", err)
	}
	close(stopping)
	hanging := func() error { <-t.Context().Done(); return nil }
	if err := withDeadline(stopping, time.Millisecond, hanging); err == nil {
		t.Error("a shutdown that hangs is not an error")
	}
}
