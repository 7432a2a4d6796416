package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/connect/tenure"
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

// Policy configures Supervise.
type Policy struct {
	Tenure  *tenure.Tenure   // the tree is stopped before this tenure can expire; may be nil
	Signals <-chan os.Signal // signals to forward to the command

	// FinishWait delays SIGTERM, so that the command can finish. SIGINT is never delayed.
	FinishWait time.Duration

	// Stuck receives the error of Stop if the command itself keeps running. Supervise then still waits for it.
	Stuck func(error)
}

// Outcome is the result of Supervise.
type Outcome struct {
	Err         error // the result of Process.Wait
	Lost        error // why the tenure has ended, if it has
	Interrupted bool  // both this program and the command have received SIGINT or SIGTERM
	Remaining   error // the result of Process.Stop, if it was called
}

// Signaled reports whether SIGINT or SIGTERM has ended the command.
func (o Outcome) Signaled() bool {
	exit, ok := errors.AsType[*ExitError](o.Err)
	return ok && Terminates(exit.Signal)
}

// Supervise waits for the command. If the command fails or was asked to end, or if the tenure is lost, the rest of its tree
// is stopped too, so that it cannot run beside the next holder or attempt. Only a successful command may leave processes behind.
//
// A wrapper script usually dies of a signal at once. The programs below it may then take as long to exit as the command
// itself could have.
func (p *Process) Supervise(policy Policy) (o Outcome) {
	o.Interrupted = p.await(p.Done(), policy)
	t := policy.Tenure
	if held := t == nil || t.Err() == nil; held {
		o.Err = p.Wait()
		if !o.Interrupted && o.Signaled() {
			o.Interrupted = terminatesSoon(policy.Signals)
		}
		if o.Interrupted {
			policy.FinishWait = 0
			p.await(p.terminate(), policy)
		}
	}

	grace := tenure.GraceMax
	if t != nil {
		o.Lost, grace = t.Err(), t.Grace()
	}
	if o.Lost != nil || o.Interrupted || p.Wait() != nil {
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

// terminatesSoon reports whether this program is asked to exit too. A service manager signals all processes of a
// service, so the command may die before this program has received its own signal.
func terminatesSoon(signals <-chan os.Signal) bool {
	select {
	case s := <-signals:
		return Terminates(s)
	case <-time.After(100 * time.Millisecond):
		return false
	}
}

// await passes on signals and the tenure's deadlines until end is closed or the tenure is lost. It reports whether it
// has passed on SIGINT or SIGTERM.
func (p *Process) await(end <-chan struct{}, policy Policy) (interrupted bool) {
	var extended, lost <-chan struct{}
	t := policy.Tenure
	if t != nil {
		extended, lost = t.Extended(), t.Lost()
		p.KillAt(t.Deadline())
	}
	var waited <-chan time.Time
	for {
		select {
		case <-extended:
			p.KillAt(t.Deadline())
		case s := <-policy.Signals:
			if s != syscall.SIGTERM || policy.FinishWait == 0 {
				interrupted = interrupted || Terminates(s)
				p.Signal(s)
			} else if waited == nil {
				waited = time.After(policy.FinishWait)
			}
		case <-waited:
			interrupted, policy.FinishWait = true, 0
			p.Signal(syscall.SIGTERM)
		case <-lost:
			return interrupted
		case <-end:
			return interrupted
		}
	}
}
