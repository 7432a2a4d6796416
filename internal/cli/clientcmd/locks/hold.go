// Package locks implements the commands lock and elect as kvorum has them, and the command locks.
package locks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// exitBusy is EX_TEMPFAIL of sysexits.h. Small codes would be mistaken for those of the command.
const exitBusy = 75

// Help describes what lock and elect have in common.
const Help = `The command receives the signals that {{program}} receives; --finish-wait delays
SIGTERM. If {{program}} cannot renew its lease, the command and all processes that it
has started get SIGTERM, and then SIGKILL before --ttl expires. They are also stopped
when the command fails or the key is deleted, and killed when {{program}} is killed.

Only fencing protects against a machine that is paused and then resumes. For the
command, KVORUM_LOCK_TOKEN is a fencing token that increases with each holder, and
KVORUM_LOCK_FENCE is the value for "put --fence" and "del --fence". ETCD_LOCK_KEY
and ETCD_LOCK_REV are set as by etcdctl; do not compare the latter with a token.

The exit code is that of the command, or 75 if --wait times out. If the cluster is
unavailable at the start, {{program}} fails, except with "--wait forever".`

// Holder is one run of lock or elect.
type Holder struct {
	Name, Value string
	Command     []string // empty: hold until interrupted
	TTL         int64    // in seconds
	Limit       int
	Timeout     time.Duration // limits each request

	Notices io.Writer                     // receives the reason why the command is waiting
	Print   func(*pb.RangeResponse) error // prints the key, if there is no command

	wait        waitFlag
	owner       string
	keepRunning bool
	finishWait  cli.Wait
	minHold     cli.Wait // counted from the start of the command
}

// waitFlag is a duration that is unlimited by default.
type waitFlag struct{ limit *time.Duration }

func (*waitFlag) Type() string { return "duration" }

func (w *waitFlag) String() string {
	if w.limit == nil {
		return ""
	}
	return w.limit.String()
}

func (w *waitFlag) Set(text string) error {
	var d cli.Wait
	if err := d.Set(text); err != nil {
		return err
	}
	w.limit = new(time.Duration(d))
	return nil
}

// Register adds the flags that lock and elect have in common.
func (h *Holder) Register(fs *pflag.FlagSet) {
	fs.Var(&h.wait, "wait", "give up after this time; 0 tries once (default: wait forever)")
	fs.StringVar(&h.owner, "owner", "", "text that describes this client to others, besides its host and command")
	fs.BoolVar(&h.keepRunning, "keep-running", false, "let the command finish even if the lock is lost")
	fs.Var(&h.finishWait, "finish-wait", "after SIGTERM, let the command run for this long, or forever, before it gets the signal")
}

// Run acquires the lock, and holds it while the command runs, or until ctx ends.
func (h *Holder) Run(ctx context.Context, cmd *cobra.Command, s kvstore.Store) error {
	if len(h.Command) == 0 {
		if h.minHold > 0 || h.finishWait > 0 {
			return exit.BadArgsf("--min-hold and --finish-wait require a command")
		}
		held, err := h.acquire(ctx, cmd, s)
		if err != nil {
			return err
		}
		return cmp.Or(h.hold(ctx, cmd, s, held), held.Release(ctx))
	}
	guard, err := child.NewGuard()
	if err != nil {
		return err
	}
	defer guard.Close()
	held, err := h.acquire(ctx, cmd, s)
	if err != nil {
		return err
	}
	return cmp.Or(h.runCommand(ctx, cmd, guard, held), held.Release(ctx))
}

func (h *Holder) acquire(ctx context.Context, cmd *cobra.Command, s kvstore.Store) (*lock.Held, error) {
	const secondsMax = 9_000_000_000 // maximum TTL of a lease
	if h.TTL > secondsMax {
		return nil, exit.BadArgsf("--ttl must not exceed %d seconds", int64(secondsMax))
	}
	r := lock.Request{
		Name: h.Name, Value: h.Value, Limit: h.Limit, TTL: time.Duration(h.TTL) * time.Second, Wait: lock.Forever,
		Timeout: h.Timeout, Client: lock.Client{Owner: h.owner, PID: os.Getpid()},
		Waiting: func(busy *lock.BusyError) {
			notices := h.Notices
			if _, foreign := busy.Foreign(); foreign {
				notices = cli.Diagnostics(cmd) // this wait may never end, so logs must show it too
			}
			fmt.Fprintf(notices, "Waiting: %v.\n", busy)
		},
	}
	if h.wait.limit != nil {
		r.Wait = *h.wait.limit
	}
	r.Client.Host, _ = os.Hostname()
	if len(h.Command) > 0 {
		r.Client.Command = filepath.Base(h.Command[0]) // arguments may contain secrets
	}
	held, err := h.awaitLock(ctx, cmd, s, r)
	if errors.As(err, new(*lock.BusyError)) {
		return nil, &exit.Failure{Code: exitBusy, Err: err}
	}
	return held, err
}

// isPatient reports whether the command also waits for a cluster that is unavailable at its start. Otherwise it fails then:
// scripts rely on that exit code, and the runs of a cron job must not pile up.
func (h *Holder) isPatient() bool { return h.wait.limit != nil && *h.wait.limit == lock.Forever }

// outlasts reports whether the command waits for the lock although it could not log in.
func (h *Holder) outlasts(err error) bool {
	if h.isPatient() {
		return cli.NoResponse(err) || failover.Transient(err)
	}
	return failover.Misdirected(err) && (h.wait.limit == nil || *h.wait.limit > 0)
}

// awaitLock is lock.Hold, but starts over if a cutover, a restore or an outage has cost the request its place in line.
func (h *Holder) awaitLock(ctx context.Context, cmd *cobra.Command, s kvstore.Store, r lock.Request) (*lock.Held, error) {
	var interrupted time.Time // of the last transient error
	var causes failover.OutageCauses
	r.Retrying = func(err error) {
		if time.Since(interrupted) > r.TTL+r.Timeout { // a renewal has succeeded since, so this is another outage
			causes.End()
		}
		interrupted = time.Now()
		if cause := status.Convert(err).Message(); causes.Add(err) {
			fmt.Fprintf(cli.Diagnostics(cmd), "Waiting: %s.\n%s\n", cause, failover.OutageRemedy(cause))
		}
	}
	var retry pause.Backoff
	for began, limit := time.Now(), r.Wait; ; r.Wait = max(0, limit-time.Since(began)) {
		held, err := lock.Hold(ctx, s, r)
		switch {
		case time.Since(began) >= limit:
			return held, err
		case errors.Is(err, lock.ErrForgotten):
		case errors.Is(err, lock.ErrDropped) && time.Since(interrupted) < r.TTL+r.Timeout:
			// The lease has expired. Without a recent error, an operator has removed the entry.
		case !failover.Transient(err):
			return held, err
		case interrupted.IsZero() && !failover.Misdirected(err) && !h.isPatient():
			return nil, err
		default:
			r.Retrying(err)
		}
		if !retry.Wait(ctx) {
			return nil, ctx.Err()
		}
	}
}

func (h *Holder) hold(ctx context.Context, cmd *cobra.Command, s kvstore.Store, held *lock.Held) error {
	limited, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	r, err := s.KV.Range(limited, &pb.RangeRequest{Key: []byte(held.Key)})
	if err == nil && len(r.Kvs) > 0 {
		err = h.Print(r)
	}
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case <-held.Lost():
		return &exit.Failure{Code: exit.Error, Err: lostError(cmd, held.Err())}
	}
}

func lostError(cmd *cobra.Command, cause error) error {
	if cmd.Name() == "elect" {
		return fmt.Errorf("elect: the leadership was lost, because %w", cause)
	}
	return fmt.Errorf("the lock was lost, because %w", cause)
}

func (h *Holder) runCommand(ctx context.Context, cmd *cobra.Command, guard *child.Guard, held *lock.Held) error {
	signals, stop := child.Signals()
	defer stop()
	if err := ctx.Err(); err != nil {
		return err
	}
	if cause := held.Err(); cause != nil && !h.keepRunning {
		return &exit.Failure{Code: exit.Error, Err: fmt.Errorf("%w: the command was not started", lostError(cmd, cause))}
	}
	began := time.Now()
	p, err := guard.Start(child.Command{
		Args: h.Command,
		Env: []string{
			"ETCD_LOCK_KEY=" + held.Key,
			fmt.Sprintf("ETCD_LOCK_REV=%d", held.Revision),
			fmt.Sprintf("KVORUM_LOCK_TOKEN=%d", held.Token),
			fmt.Sprintf("KVORUM_LOCK_FENCE=%v", lock.Fence{Name: h.Name, Token: held.Token}),
		},
		Stdin: cmd.InOrStdin(), Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(),
	})
	if err != nil {
		return &exit.Failure{Code: exit.Error, Err: err}
	}
	policy := child.Policy{
		Signals: signals, FinishWait: time.Duration(h.finishWait),
		Stuck: func(err error) {
			fmt.Fprintf(cli.Diagnostics(cmd), "Warning: %v. Waiting for the command to exit.\n", err)
		},
	}
	if !h.keepRunning {
		policy.Tenure = held.Tenure
	}
	outcome := p.Supervise(policy)
	p.Close()
	if outcome.Lost != nil {
		return failureOf(cmd, outcome)
	}
	return cmp.Or(failureOf(cmd, outcome), holdFor(ctx, cmd, held, time.Duration(h.minHold)-time.Since(began)))
}

// holdFor keeps the lock after the command has ended. An interrupt ends the wait.
func holdFor(ctx context.Context, cmd *cobra.Command, held *lock.Held, rest time.Duration) error {
	if rest <= 0 {
		return nil
	}
	select {
	case <-ctx.Done():
	case <-time.After(rest):
	case <-held.Lost():
		err := fmt.Errorf("%w: the command had finished, but --min-hold had not passed", lostError(cmd, held.Err()))
		return &exit.Failure{Code: exit.Error, Err: err}
	}
	return nil
}

// failureOf returns nil if the command has succeeded under the lock.
func failureOf(cmd *cobra.Command, o child.Outcome) error {
	const overlap = "Processes that were not stopped can run alongside the next holder."
	switch {
	case o.Lost != nil && o.Remaining != nil:
		err := fmt.Errorf("%w: %w", lostError(cmd, o.Lost), o.Remaining)
		return &exit.Failure{Code: exit.Error, Err: err, Hint: overlap}
	case o.Lost != nil:
		hint := "With --keep-running, the command would continue alongside the next holder."
		if o.Lost == tenure.ErrExpiring {
			hint = "The cluster did not confirm a renewal in time. A longer --ttl survives longer outages.\n" + hint
		}
		err := fmt.Errorf("%w: the command was ended", lostError(cmd, o.Lost))
		return &exit.Failure{Code: exit.Error, Err: err, Hint: hint}
	case o.Remaining != nil:
		return &exit.Failure{Code: cmp.Or(exitCode(o.Err), exit.Error), Err: o.Remaining, Hint: overlap}
	case o.Err != nil:
		return &exit.Failure{Code: exitCode(o.Err), Err: o.Err}
	}
	return nil
}

// exitCode returns the exit code for the result of a command.
func exitCode(result error) exit.Code {
	if exited, ok := errors.AsType[*child.ExitError](result); ok {
		return exit.Code(exited.Code & 0xff)
	}
	if result != nil {
		return exit.Error
	}
	return 0
}
