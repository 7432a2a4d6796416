package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/client/tenure"
)

// stopGrace is the time between SIGTERM and SIGKILL in Run.
const stopGrace = 2 * time.Second

// Run runs a command until it exits; processes that it leaves behind keep running. If ctx ends first, Run stops the
// tree, and returns the cause together with the error of Stop.
func (g *Guard) Run(ctx context.Context, c Command) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	p, err := g.Start(c)
	if err != nil {
		return err
	}
	defer p.Close()
	select {
	case <-p.Done():
		return p.Wait()
	case <-ctx.Done():
	}
	if err := p.Stop(stopGrace); err != nil {
		return fmt.Errorf("%w, and %w", context.Cause(ctx), err)
	}
	return context.Cause(ctx)
}

// Policy is the options of Supervise.
type Policy struct {
	Tenure  *tenure.Tenure   // the tree is stopped before it can end; nil for none
	Signals <-chan os.Signal // are passed on

	// FinishWait delays SIGTERM, so that the command can finish. SIGINT is never delayed.
	FinishWait time.Duration

	// Stuck receives the error of Stop if the command itself keeps running. Supervise then still waits for it.
	Stuck func(error)
}

// Outcome is the result of Supervise.
type Outcome struct {
	Err         error // of Wait
	Lost        error // why the tenure has ended, if it has
	Interrupted bool  // the command has received SIGINT or SIGTERM from this program
	Remaining   error // of Stop
}

// Signaled reports whether SIGINT or SIGTERM has ended the command.
func (o Outcome) Signaled() bool {
	exit, ok := errors.AsType[*ExitError](o.Err)
	return ok && Terminates(exit.Signal)
}

// Supervise waits for the command. If the tenure is lost, or if a signal has ended the command or has asked it to
// end, the rest of its tree is stopped too. Processes that it leaves behind on purpose are not.
func (p *Process) Supervise(policy Policy) (o Outcome) {
	var extended, lost <-chan struct{}
	t := policy.Tenure
	if t != nil {
		extended, lost = t.Extended(), t.Lost()
		p.KillAt(t.Deadline())
	}
	var waited <-chan time.Time
	for running := true; running; {
		select {
		case <-extended:
			p.KillAt(t.Deadline())
		case s := <-policy.Signals:
			if s != syscall.SIGTERM || policy.FinishWait == 0 {
				o.Interrupted = o.Interrupted || Terminates(s)
				p.Signal(s)
			} else if waited == nil {
				waited = time.After(policy.FinishWait)
			}
		case <-waited:
			o.Interrupted, policy.FinishWait = true, 0
			p.Signal(syscall.SIGTERM)
		case <-lost:
			running = false
		case <-p.Done():
			running = false
		}
	}

	grace := tenure.GraceMax
	if t != nil {
		o.Lost, grace = t.Err(), t.Grace()
	}
	if o.Lost != nil || o.Interrupted || !exitedItself(p.Wait()) {
		o.Remaining = p.Stop(grace)
	}
	select {
	case <-p.Done():
	default:
		policy.Stuck(o.Remaining)
	}
	o.Err = p.Wait()
	return o
}

func exitedItself(result error) bool {
	exit, ok := errors.AsType[*ExitError](result)
	return result == nil || ok && exit.Signal == nil
}
