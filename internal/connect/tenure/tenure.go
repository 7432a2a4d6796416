// Package tenure renews something that expires, such as a lock or the claim of a job, and tells its
// holder to stop before it can expire.
//
// The simple design renews every third of the TTL, and stops the holder when the store reports that the
// lease has expired. But that report comes after the store has given the lock to another client, and a
// holder that is cut off never receives it. So the holder has to stop by its own clock, before the store
// can expire the lease.
//
// The store counts a TTL from when it receives a renewal. The holder counts from when it sent the last
// renewal that was confirmed, which is earlier however slow the network is. The end of the TTL is reserved:
// 5 % for clocks of different rates, 100 ms to kill a process, and before that a quarter for an orderly
// stop. That leaves 70 % of the TTL in which one renewal has to succeed.
//
// Renewals every third of the TTL would then get two attempts, and one that hangs at a frozen member would
// use up both. So a renewal starts every tenth of the TTL, whether or not the earlier ones have ended. An
// outage that begins just before one is sent may last for half of the TTL, and the holder continues.
//
//	TE1: the store does not expire the lease before Deadline, if the clocks' rates differ by less than 5 %.
//	TE2: unless a renewal is confirmed, Lost is closed a quarter of the TTL, at most GraceMax, before Deadline.
package tenure

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
)

// GraceMax is the longest time that a holder gets to stop.
const GraceMax = 3 * time.Second

// StartDelay is the time after which a tenure starts its goroutines, and with them its watch. Most locks and jobs end sooner, and
// then cost only a timer.
const StartDelay = 50 * time.Millisecond

// The causes of a loss.
var (
	ErrExpiring = errors.New("its session expired")
	ErrGone     = errors.New("its key or lease was deleted")
	ErrNoSpace  = errors.New("a full disk or quota has prevented its renewal") // wrapped together with the store's error
)

// Tenure is the time for which something is held. It is safe for concurrent use.
type Tenure struct {
	// Immutable after Keep.
	ttl      time.Duration
	lost     context.Context
	lose     context.CancelCauseFunc
	start    *time.Timer // see StartDelay
	stop     context.CancelFunc
	running  sync.WaitGroup
	extended chan struct{}

	mu struct {
		sync.Mutex
		renewed time.Time
		carried time.Time // the last argument of Confirm
		noSpace error     // has rejected a renewal since the last confirmed one, or nil
	}
}

// Keep starts to renew a lease whose last confirmed renewal was sent at the time renewed. renew returns
// ErrGone if the lease has ended; other errors are retried. Calls of renew overlap, so that one that hangs
// does not delay the next. watch may be nil; otherwise it is called after StartDelay, and returns when the
// lease has ended, or with its context. The caller must call Close.
func Keep(
	ttl time.Duration, renewed time.Time, renew func(context.Context) error, watch func(context.Context, *Tenure),
) *Tenure {
	t := &Tenure{ttl: ttl, extended: make(chan struct{}, 1)}
	t.mu.renewed = renewed
	t.lost, t.lose = context.WithCancelCause(context.Background())
	ctx, stop := context.WithCancel(context.Background())
	t.stop = stop
	firstRenewal := time.Now().Add(t.Period())
	t.running.Add(1)
	t.start = time.AfterFunc(min(StartDelay, t.Period(), time.Until(t.stopTime())), func() {
		defer t.running.Done()
		if watch != nil {
			t.running.Go(func() {
				watch(ctx, t)
				if ctx.Err() == nil {
					t.lose(ErrGone)
				}
			})
		}
		t.run(ctx, firstRenewal, renew)
	})
	return t
}

// run keeps renewing after a loss: the lease may still exist, and then protects a holder that is stopping.
func (t *Tenure) run(ctx context.Context, firstRenewal time.Time, renew func(context.Context) error) {
	tick := time.NewTimer(time.Until(firstRenewal))
	defer tick.Stop()
	for {
		var expiring <-chan time.Time
		if t.Err() == nil {
			expiring = time.After(time.Until(t.stopTime()))
		}
		select {
		case <-ctx.Done():
			return
		case <-expiring:
		case <-tick.C:
			tick.Reset(t.Period())
			if t.isCarried() {
				continue
			}
			t.running.Go(func() { t.renewOnce(ctx, renew) })
			if t.overdue() {
				// A gRPC client uses its endpoints in turn, so its other periodic calls can direct every renewal to the one
				// endpoint that hangs. Two calls in a row go to different endpoints.
				t.running.Go(func() { t.renewOnce(ctx, renew) })
			}
		}
	}
}

// Period is the time between two renewals.
func (t *Tenure) Period() time.Duration { return t.ttl / 10 }

// Confirm records a renewal that the client's heartbeat has sent at a time. While one arrives in each period, the tenure
// sends none of its own.
func (t *Tenure) Confirm(sent time.Time) {
	t.extend(sent)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.carried = sent
}

func (t *Tenure) isCarried() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.mu.carried) < t.Period()*5/4
}

// overdue reports whether the last two renewals are unconfirmed.
func (t *Tenure) overdue() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.mu.renewed) > t.ttl/4
}

func (t *Tenure) renewOnce(ctx context.Context, renew func(context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, t.ttl)
	defer cancel()
	sent := time.Now()
	if err := renew(ctx); err != nil {
		if errors.Is(err, ErrGone) {
			t.lose(ErrGone)
		} else if failover.OutOfSpace(err) {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.mu.noSpace = err
		}
		return
	}
	t.extend(sent)
}

func (t *Tenure) extend(sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if sent.After(t.mu.renewed) {
		t.mu.renewed, t.mu.noSpace = sent, nil
	}
	select {
	case t.extended <- struct{}{}:
	default:
	}
}

// Deadline is the time at which the holder must have stopped (TE1).
func (t *Tenure) Deadline() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	const killTime = 100 * time.Millisecond
	return t.mu.renewed.Add(t.ttl - t.ttl/20 - killTime)
}

func (t *Tenure) stopTime() time.Time { return t.Deadline().Add(-min(t.ttl/4, GraceMax)) }

// Grace is the time that the holder may take to stop, from now.
func (t *Tenure) Grace() time.Duration { return min(GraceMax, time.Until(t.Deadline())) }

// Extended receives a value after Deadline has moved. It is for one receiver.
func (t *Tenure) Extended() <-chan struct{} { return t.extended }

// Lost is closed when the holder must stop (TE2). A loss is final.
func (t *Tenure) Lost() <-chan struct{} { return t.lost.Done() }

// AfterLoss calls f on its own goroutine when the holder must stop.
func (t *Tenure) AfterLoss(f func(cause error)) { context.AfterFunc(t.lost, func() { f(t.Err()) }) }

// Err returns nil, or the cause of the loss. It reads the clock, so it is right even if the process has
// just been resumed and no timer has fired yet.
func (t *Tenure) Err() error {
	if !time.Now().Before(t.stopTime()) {
		t.lose(t.expiryCause())
	}
	return context.Cause(t.lost)
}

func (t *Tenure) expiryCause() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.noSpace != nil {
		return fmt.Errorf("%w (%w)", ErrNoSpace, t.mu.noSpace)
	}
	return ErrExpiring
}

// End makes the holder stop as after a loss, with a cause of the caller's choice.
func (t *Tenure) End(cause error) { t.lose(cause) }

// Close stops the renewals.
func (t *Tenure) Close() {
	t.stop()
	if t.start.Stop() {
		t.running.Done()
	}
	t.running.Wait()
}
