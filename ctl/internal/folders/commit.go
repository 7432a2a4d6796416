package folders

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/ctl/internal/tty"
)

// A change writes or deletes a key, unless it has changed since it was read.
type change struct {
	op       clientv3.Op
	revision int64 // of its last modification when it was read; 0: it did not exist
}

func (c change) key() string { return string(c.op.KeyBytes()) }

func (c change) size() int { return 2*len(c.op.KeyBytes()) + len(c.op.ValueBytes()) + 50 }

// committed is the result of changes.
type committed struct {
	written, deleted int      // keys
	skipped          []string // keys that have changed meanwhile, if these are skipped
	steps            int      // transactions
	first, last      int64    // their revisions
}

func (d *committed) changes() int { return d.written + d.deleted }

// errChanged is returned if a key has changed since it was read.
var errChanged = errors.New("a key has changed at the same moment")

// commit makes changes in one transaction, or in as few as the limits of the cluster permit. If a key has
// changed since it was read, it is skipped, or commit ends. After an error, the first changes have been made.
func commit(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, all []change, skip bool) (done committed, err error) {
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
	limit := len(all) // operations that the cluster permits
	for next, step := 0, limit; next < len(all); progress.Set(int64(next)) {
		part, size := all[next:next], 0
		for rest := all[next:]; len(part) < min(step, len(rest)) && (len(part) == 0 || size+rest[len(part)].size() <= max(app.StepBytesMax, a.MaxRequestBytes)); {
			size += rest[len(part)].size()
			part = rest[:len(part)+1]
		}
		revision, err := commitStep(ctx, a, c, part)
		switch half := (len(part) + 1) / 2; {
		case err == nil:
			done.add(part, revision)
			next, step = next+len(part), min(2*step, limit)
		case len(part) > 1 && tooLarge(err):
			limit, step = half, half
		case !skip || !errors.Is(err, errChanged):
			return done, err
		case len(part) > 1: // one of them has changed
			step = half
		default:
			done.skipped = append(done.skipped, part[0].key())
			next++
		}
	}
	return done, nil
}

func (d *committed) add(part []change, revision int64) {
	for _, c := range part {
		if c.op.IsDelete() {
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

func commitStep(ctx context.Context, a *app.App, c *clientv3.Client, part []change) (revision int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	unchanged, ops := make([]clientv3.Cmp, 0, len(part)), make([]clientv3.Op, 0, len(part))
	for _, ch := range part {
		unchanged, ops = append(unchanged, clientv3.Compare(clientv3.ModRevision(ch.key()), "=", ch.revision)), append(ops, ch.op)
	}
	r, err := c.Txn(ctx).If(unchanged...).Then(ops...).Commit()
	if err != nil {
		return 0, err
	}
	if !r.Succeeded {
		return 0, errChanged
	}
	return r.Header.Revision, nil
}

// tooLarge reports whether a transaction exceeds a limit, so that a part of it may succeed.
func tooLarge(err error) bool {
	return errors.Is(err, rpctypes.ErrTooManyOps) || errors.Is(err, rpctypes.ErrRequestTooLarge) ||
		err != nil && (strings.Contains(err.Error(), "compares or reads too many keys") ||
			status.Code(err) == codes.ResourceExhausted && strings.Contains(err.Error(), "larger than max"))
}

// report prints what was done: "Changed 3 keys below /config/ at revision 57."
func (d *committed) report(p *printer.Printer, what string) {
	if d.steps == 1 {
		p.Linef("%s at revision %d.", what, d.last)
		return
	}
	p.Linef("%s in %d steps, at the revisions %d to %d: a transaction cannot be that large.", what, d.steps, d.first, d.last)
}

// unfinished explains an error of commit.
func unfinished(done committed, total int, err error) error {
	f := &exit.Failure{Code: exit.Error, Err: err, Hint: "Nothing was changed. Run the command again."}
	switch {
	case done.changes() > 0:
		f.Err = fmt.Errorf("%d of %s were changed: %w", done.changes(), printer.Plural(total, "key", "keys"), err)
		f.Hint = "Run the command again: it continues with the others."
	case !errors.Is(err, errChanged):
		return err // the usual explanation
	}
	return f
}
