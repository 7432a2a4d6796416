package tenure

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The holder has stopped before the store's TTL ends, however late the last confirmation arrives.
func TestTenure_EndsBeforeLease(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 10 * time.Second, time.Hour} {
		for _, latency := range []time.Duration{0, ttl / 10, ttl / 2} {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				cut := began.Add(3 * ttl)
				var received atomic.Int64 // by the store, since began
				held := Keep(ttl, began, func(ctx context.Context) error {
					if time.Now().After(cut) {
						<-ctx.Done()
						return ctx.Err()
					}
					received.Store(int64(time.Since(began)))
					time.Sleep(latency * 9 / 10)
					return nil
				}, nil)
				defer held.Close()
				<-held.Lost()
				expiry := began.Add(time.Duration(received.Load()) + ttl)
				if held.Err() != ErrExpiring || time.Now().Before(cut) || held.Grace() != min(ttl/4, GraceMax) ||
					!time.Now().Add(held.Grace()).Before(expiry) {
					t.Errorf("TTL %v, latency %v: %v after %v, with a grace of %v; the lease ends after %v",
						ttl, latency, held.Err(), time.Since(began), held.Grace(), expiry.Sub(began))
				}
			})
		}
	}
}

func TestTenure_SurvivesOutageOfHalfTheTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		held := Keep(10*time.Second, began, func(ctx context.Context) error {
			if time.Since(began) <= 5*time.Second {
				<-ctx.Done()
			}
			return ctx.Err()
		}, nil)
		defer held.Close()
		time.Sleep(time.Minute)
		if held.Err() != nil {
			t.Error(held.Err())
		}
	})
}

func TestTenure_EndsWhenGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := Keep(time.Minute, time.Now(), func(context.Context) error { return ErrGone }, nil)
		defer held.Close()
		<-held.Lost()
		if held.Err() != ErrGone {
			t.Error(held.Err())
		}
	})
}

// The client uses three endpoints in turn, and makes two other calls between renewals.
func TestTenure_SurvivesOneEndpointThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		held := Keep(10*time.Second, time.Now(), func(ctx context.Context) error {
			if calls.Add(1)%3 == 0 {
				<-ctx.Done()
			}
			return ctx.Err()
		}, nil)
		defer held.Close()
		time.Sleep(time.Second / 2)
		for range 60 {
			calls.Add(2)
			time.Sleep(time.Second)
		}
		if held.Err() != nil {
			t.Error(held.Err())
		}
	})
}
