package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// scrubReport is the response to POST scrub. GET returns only Members.
type scrubReport apiclient.StartedScrub

// ScrubCommand returns the command "scrub".
func ScrubCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "scrub",
		Short: "Remove deleted and compacted values from the files of all members",
		Long: `Remove deleted and compacted values from the files of all members, including
learners and a witness. Delete or overwrite the value and compact the history first.

Members keep serving. All must be running, and each needs as much free disk space as
its data takes. If the scrub is interrupted, run it again. At the end, it lists the
copies that it cannot reach, such as backups.`,
		Example: `
{{program}} --user root scrub`,
		Args: cli.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var report scrubReport
			err := a.Connect(cmd, func(ctx context.Context, session *cli.Session) (err error) {
				s := scrub{session: session, progress: cmd.ErrOrStderr()}
				if err := s.call(ctx, http.MethodPost, &report); err != nil {
					return err
				}
				report.Scrubs, err = s.await(ctx)
				return err
			}, cli.NoDeadline)
			if err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{JSON: report, Simple: report.print})
		},
	}
}

// scrub is one run of the command.
type scrub struct {
	session  *cli.Session
	progress io.Writer
}

func (s scrub) call(ctx context.Context, method string, into *scrubReport) error {
	_, err := s.session.Request(ctx, apiclient.Request{Method: method, Path: "scrub", Idempotent: true}, into)
	return err
}

// await polls until all members are done. It tolerates members that do not respond for the timeout of a command.
func (s scrub) await(ctx context.Context) (none apiclient.Scrubs, err error) {
	began := time.Now()
	responded, printed := began, map[uint64]string{}
	polls := pause.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	for polls.Wait(ctx) {
		var now scrubReport
		silent := s.call(ctx, http.MethodGet, &now)
		running := false
		for _, m := range now.Members {
			switch m.State {
			case "done":
			case "idle":
				return none, incomplete(fmt.Errorf("member %s has restarted or joined in the meantime", m.Name))
			case "failed":
				return none, incomplete(fmt.Errorf("member %s: %s", m.Name, m.Error))
			case "unknown":
				silent = errors.Join(silent, fmt.Errorf("member %s: %s", m.Name, m.Error))
			default:
				running = true
				// A step is repeated every ten seconds, to show that the member is alive.
				elapsed := time.Since(began).Round(time.Second)
				if shown := fmt.Sprint(m.Step, elapsed/(10*time.Second)); elapsed > 0 && printed[uint64(m.ID)] != shown {
					printed[uint64(m.ID)] = shown
					fmt.Fprintf(s.progress, "%v %s: %s\n", elapsed, m.Name, m.Step)
				}
			}
		}
		switch {
		case silent == nil && !running:
			return now.Scrubs, nil
		case silent == nil:
			responded = time.Now()
		case time.Since(responded) > s.session.Timeout:
			return none, incomplete(silent)
		}
	}
	return none, ctx.Err()
}

func incomplete(cause error) error {
	return &exit.Failure{
		Code: exit.Error, Err: fmt.Errorf("the scrub is incomplete: %w", cause),
		Hint: "No data was lost. Run the command again when all members are healthy.",
	}
}

func (r *scrubReport) print(p *printer.Printer) {
	for _, m := range r.Members {
		p.Linef("Scrubbed member %s", m.Name)
	}
	if after := max(r.Compacted, 1); r.Revision > after {
		remedy := fmt.Sprintf("run `kvorum compaction %d`", r.Revision)
		if r.Follows != "" {
			remedy = "compact the source cluster"
		}
		p.Linef("\nWarning: values that were deleted or overwritten after revision %d were not removed.", after)
		p.Linef("To remove them, %s and scrub again.", remedy)
	}
	if r.Compacted > 0 {
		p.Linef("\nThe names of keys that were deleted at revision %d remain until a later revision is compacted.",
			r.Compacted)
	}
	p.Linef("\nDeleted values can remain in:")
	for _, m := range r.Members {
		for _, path := range m.Skipped {
			p.Linef("- %s on member %s, which does not use it. Delete it when you no longer need it", path, m.Name)
		}
	}
	if r.Follows != "" {
		p.Linef("- the source cluster at %s. Scrub it separately", r.Follows)
	}
	if r.Backups != "" {
		p.Linef("- the backups in %s. Switch --backup-to to a new destination, and then delete them", r.Backups)
	}
	p.Linef("- snapshots, removed members, and clusters that follow this one")
	p.Linef("- memory, and disk blocks that the file system has freed but not overwritten")
}
