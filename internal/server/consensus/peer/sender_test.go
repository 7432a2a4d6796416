package peer

import (
	"io"
	"syscall"
	"testing"
	"time"
)

func TestRedialDelay_DoublesFromThePauseAtAClosedPort(t *testing.T) {
	p := &Peers{o: Options{BackoffMin: 200 * time.Millisecond, BackoffMax: 2 * time.Second}}
	s, backoff := newSender(&member{p: p}, Urgent), p.o.backoff()
	const closed = syscall.ECONNREFUSED
	for i, attempt := range []struct {
		err    error
		millis int64
	}{
		{closed, 200}, {closed, 300}, {closed, 300}, {closed, 300},
		{io.EOF, 600}, {io.EOF, 1200}, {io.EOF, 2000},
		{closed, 300}, {io.EOF, 600},
		{&Refused{Reason: Removed}, 20_000},
	} {
		if got := s.redialDelay(&backoff, attempt.err); got.Milliseconds() != attempt.millis {
			t.Errorf("attempt %d (%v): a pause of %v, want %d ms", i, attempt.err, got, attempt.millis)
		}
	}
}
