package registrar

import (
	"context"
	"fmt"
	"time"
)

// The defaults of a health check.
const (
	CheckInterval        = time.Second
	CheckTimeout         = 1500 * time.Millisecond
	FailAfter, PassAfter = 2, 2
)

// causeInterval is the least time between two reports of a failure, each of which creates a revision.
const causeInterval = 5 * time.Second

// A Checker runs a health check repeatedly. All fields are required.
type Checker struct {
	Check                func(context.Context) error // it must limit its own time
	Interval             time.Duration
	FailAfter, PassAfter int // consecutive results that change the verdict
}

// Run is a Monitor. It calls report with nil when the check begins to pass, and with an error when it begins to fail or the cause
// has changed, until ctx ends. At the start, the check counts as failing.
func (c Checker) Run(ctx context.Context, report func(error)) {
	passing, contrary := false, 0
	var reason string
	var reported time.Time
	ticker := time.NewTicker(c.Interval)
	defer ticker.Stop()
	for {
		err := c.Check(ctx)
		if ctx.Err() != nil {
			return
		}
		contrary++
		if (err == nil) == passing {
			contrary = 0
		}
		switch {
		case !passing && contrary >= c.PassAfter:
			passing, contrary = true, 0
			report(nil)
		case passing && contrary >= c.FailAfter,
			!passing && err != nil && err.Error() != reason && time.Since(reported) >= causeInterval:
			passing, contrary, reason, reported = false, 0, err.Error(), time.Now()
			report(err)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

var errCheckTimeout = fmt.Errorf("the health check has not returned within %v", CheckTimeout)

// MonitorOfFunc returns a monitor that runs a program's function with the defaults. The function may ignore its context, so the
// monitor does not wait for it beyond the timeout. It starts no further call until the previous one has returned.
func MonitorOfFunc(health func(context.Context) error) Monitor {
	idle := make(chan struct{}, 1)
	idle <- struct{}{}
	check := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, CheckTimeout)
		defer cancel()
		select {
		case <-idle:
		case <-ctx.Done():
			return errCheckTimeout
		}
		result := make(chan error, 1)
		go func() {
			result <- health(ctx)
			idle <- struct{}{}
		}()
		select {
		case err := <-result:
			return err
		case <-ctx.Done():
			return errCheckTimeout
		}
	}
	return Checker{Check: check, Interval: CheckInterval, FailAfter: FailAfter, PassAfter: PassAfter}.Run
}
