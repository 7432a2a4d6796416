package socket

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	acceptBackoffMin = 5 * time.Millisecond
	acceptBackoffMax = time.Second
)

// Accept returns the next connection of l. It fails only if ctx has ended or l is closed; the caller closes l to
// interrupt it. Other errors are temporary, such as too many open files: Accept passes them to report, and retries
// with exponential backoff.
func Accept(ctx context.Context, l net.Listener, report func(error)) (net.Conn, error) {
	backoff := pause.Backoff{Min: acceptBackoffMin, Max: acceptBackoffMax}
	for {
		c, err := l.Accept()
		if ctx.Err() != nil {
			if err == nil {
				c.Close()
			}
			return nil, ctx.Err()
		}
		if err == nil || errors.Is(err, net.ErrClosed) {
			return c, err
		}
		report(err)
		if !backoff.Wait(ctx) {
			return nil, ctx.Err()
		}
	}
}
