package failover

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// In a cutover, the source rejects writes from the promotion until the operator has redirected its clients. A program
// should only wait for that. But the same rejection may mean a wrong endpoint or real corruption, which the caller must learn. So
// a pool repeats rejected requests only during the first seconds of such rejections, and a command that has just started reports them at once.

// cutoverWait is that time. A client that is redirected later has lost its locks, if they have the default TTL.
const cutoverWait = 10 * time.Second

// OutlastCutover calls attempt, and repeats it while a source that was just superseded rejects it. It returns the last result.
func (p *Pool) OutlastCutover(ctx context.Context, attempt func() error) error {
	err := attempt()
	if isSuperseded(err) && !isBackground(ctx) && ctx.Value(pinKey{}) == nil && !p.isNewCommand() {
		waiting, cancel := context.WithTimeout(ctx, p.cutoverTimeLeft(ctx))
		defer cancel()
		for retry := new(pause.Backoff); isSuperseded(err) && retry.Wait(waiting); {
			err = attempt()
		}
	}
	if err == nil && p.superseded.Load() != nil {
		p.superseded.Store(nil)
	}
	return err
}

func (p *Pool) isNewCommand() bool { return p.options.Command && time.Since(p.created) <= commandTime }

func isSuperseded(err error) bool { return err != nil && isFault(err, fault.Corrupt) }

// cutoverTimeLeft records a rejection, and returns how long its request may be repeated. That ends before the deadline of ctx,
// so that the rejection reaches the client of a proxy too.
func (p *Pool) cutoverTimeLeft(ctx context.Context) time.Duration {
	left := cutoverWait
	if began := p.superseded.Load(); began != nil {
		left -= time.Since(*began)
	} else {
		p.superseded.Store(new(time.Now()))
	}
	if end, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(end)*3/4)
	}
	return left
}
