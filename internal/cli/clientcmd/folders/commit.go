package folders

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// committed is the result of commit.
type committed struct {
	written, deleted int      // numbers of keys
	skipped          []string // keys that were skipped because they had changed
	steps            int      // number of transactions
	first, last      int64    // revisions of the first and last transaction
}

func (d *committed) changes() int { return d.written + d.deleted }

// errChanged is returned if a key has changed since it was read.
var errChanged = errors.New("a key was changed concurrently")

// commit writes changes in one transaction, or in as few as the cluster's limits permit. If a key has changed since
// it was read, commit skips it if skip is set, and otherwise returns errChanged. After an error, earlier transactions
// remain committed.
func commit(
	ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session, all []plan.Change, skip bool,
) (done committed, err error) {
	c := s.Client
	if err := checkQuotas(s.Getter(ctx), all); err != nil {
		return done, err
	}
	if len(all) > 1 {
		if err := checkSize(ctx, a, c, all); err != nil {
			return done, err
		}
	}
	progress := tty.Bar{}
	if len(all) > 10_000 {
		progress = tty.NewBar(cmd, "Writing", int64(len(all)), "keys")
	}
	defer progress.Finish()
	limit := len(all) // changes per transaction; lowered when the cluster rejects a size
	for next, step := 0, limit; next < len(all); progress.Set(int64(next)) {
		part := all[next : next+clientLimits(a, step).Fit(all[next:])]
		revision, err := commitStep(ctx, a, c, part)
		switch half := (len(part) + 1) / 2; {
		case err == nil:
			done.add(part, revision)
			next, step = next+len(part), min(2*step, limit)
		case len(part) > 1 && plan.ExceedsLimits(err):
			limit, step = half, half
		case errors.Is(err, rpctypes.ErrNoSpace):
			return done, explainNoSpace(ctx, s, all[next:], err)
		case !skip || !errors.Is(err, errChanged):
			return done, err
		case len(part) > 1: // bisect to find the key that has changed
			step = half
		default:
			done.skipped = append(done.skipped, part[0].Key)
			next++
		}
	}
	return done, nil
}

// sendBytesDefault is the size of a request unless --max-request-bytes is given.
const sendBytesDefault = 2 << 20

// clientLimits returns the limits of a transaction with at most a number of changes.
func clientLimits(a *cli.App, changes int) plan.Limits {
	return plan.Limits{Changes: changes, Bytes: max(cli.StepBytesMax, a.MaxRequestBytes)}
}

func (d *committed) add(part []plan.Change, revision int64) {
	for _, c := range part {
		if c.Delete {
			d.deleted++
		} else {
			d.written++
		}
	}
	if d.steps == 0 {
		d.first = revision
	}
	d.steps++
	d.last = revision
}

func commitStep(ctx context.Context, a *cli.App, c *clientv3.Client, part []plan.Change) (revision int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	r, err := clientv3.RetryKVClient(c).Txn(ctx, plan.Txn(part),
		grpc.WaitForReady(true), grpc.MaxCallSendMsgSize(cmp.Or(a.MaxRequestBytes, sendBytesDefault)))
	if err != nil {
		return 0, clientv3.ContextError(ctx, err)
	}
	if !r.Succeeded {
		return 0, errChanged
	}
	return r.Header.Revision, nil
}

// report prints what was done: "Changed 3 keys below /config/ at revision 57."
func (d *committed) report(p *printer.Printer, what string) {
	if d.steps == 0 {
		p.Linef("%s.", what)
		return
	}
	if d.steps == 1 {
		p.Linef("%s at revision %d.", what, d.last)
		return
	}
	p.Linef("%s in %d steps, at the revisions %d to %d: a transaction cannot be that large.", what, d.steps, d.first, d.last)
}

// resumeHint is the hint for an error of commit after some changes were made.
func resumeHint(err error) string {
	if f := (*exit.Failure)(nil); errors.As(err, &f) && f.Hint != "" {
		return f.Hint + "\nThen run this command again: it completes the remaining changes."
	}
	return "Run the command again: it completes the remaining changes."
}

// unfinished explains an error of commit. progress says which changes were made, if there are any.
func unfinished(done committed, progress string, err error) error {
	f := &exit.Failure{Code: exit.Error, Err: err, Hint: "Nothing was changed. Run the command again."}
	switch {
	case done.changes() > 0:
		f.Err, f.Hint = fmt.Errorf("%s: %w", progress, err), resumeHint(err)
	case !errors.Is(err, errChanged):
		return err // Connect explains it
	}
	return f
}
