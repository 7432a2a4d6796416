package resolve

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

func TestLookups_OutliveShortAttempts(t *testing.T) {
	for _, test := range []struct {
		name    string
		takes   time.Duration
		err     error
		queries int // for three results, the last of them a minute later
	}{
		{"quick", time.Millisecond, nil, 3},
		{"slow", 5 * time.Second, nil, 2},
		{"slow and not found", 5 * time.Second, &net.DNSError{IsNotFound: true}, 2},
		{"slow and failed", 5 * time.Second, &net.DNSError{IsTimeout: true}, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var ls lookups[string]
			queries := 0
			attempt := func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				_, err := ls.get(ctx, "host", func(ctx context.Context, _ string) ([]string, error) {
					queries++
					if !pause.For(ctx, test.takes) {
						return nil, ctx.Err()
					}
					return nil, test.err
				})
				return errors.Is(err, test.err)
			}
			for _, delay := range []time.Duration{0, time.Second, time.Minute} {
				time.Sleep(delay)
				if !pause.Until(t.Context(), time.Millisecond, 6*time.Second, attempt) {
					t.Fatalf("%s: no attempt has a result", test.name)
				}
			}
			if queries != test.queries {
				t.Errorf("%s: %d queries, want %d", test.name, queries, test.queries)
			}
		})
	}
}

func TestDialAny_SkipsSilentAndRefusingAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		working, _ := net.Pipe()
		silent := func(ctx context.Context) (net.Conn, error) {
			<-ctx.Done()
			return nil, net.ErrClosed
		}
		refusing := func(context.Context) (net.Conn, error) { return nil, net.ErrClosed }
		attempts, began := []attempt{silent, refusing, func(context.Context) (net.Conn, error) { return working, nil }}, time.Now()
		if conn, err := dialAny(t.Context(), attempts); conn != working || time.Since(began) != nextAddressDelay {
			t.Errorf("after %v: %v, %v", time.Since(began), conn, err)
		}
		if _, err := dialAny(t.Context(), attempts[1:2]); !errors.Is(err, net.ErrClosed) {
			t.Errorf("got %v", err)
		}
	})
}
