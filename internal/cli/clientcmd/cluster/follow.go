package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
)

// FollowCommand returns the command follow.
func FollowCommand(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:   "follow",
		Short: "Fail over to a standby cluster (server --follow): promote",
		Long: `A cluster that was started with "server --follow" copies another one, follows its
changes and accepts no writes. "status" shows the replication lag.`,
		Example: `
{{program}} status
{{program}} follow promote`,
	}, promoteCommand(a))
}

func promoteCommand(a *cli.App) *cobra.Command {
	q := new(followpb.PromoteRequest)
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Promote this standby cluster, so that it replaces the followed one",
		Long: `Promote this standby cluster, so that it replaces the followed one.

The command stops the writes there, waits for the last change, and then accepts writes here.
The followed cluster keeps rejecting writes, and its data can still be read. If it runs
kvorum, it also rejects lease renewals, and makes its clients reconnect. If it runs etcd,
stop it as soon as the command returns: etcd keeps its clients and renews their leases, so
after one TTL a lock can have a holder in each cluster.

With --force the followed cluster is not needed. Changes that have not been replicated
are lost. As in a restore, the revision is bumped and the history is compacted, so that
watchers read everything again. If the followed cluster is still running, it still accepts
writes: stop it first.`,
		Example: `
{{program}} follow promote
{{program}} follow promote --force     # the followed cluster is gone`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := followpb.NewFollowClient(s.ActiveConnection()).Promote(ctx, q)
				if status.Code(err) == codes.Unknown && err != nil {
					return errors.New(status.Convert(err).Message())
				}
				if err != nil {
					return rpctypes.Error(err)
				}
				if r.Paused > 0 {
					fmt.Fprintln(cmd.ErrOrStderr(), stopSourceAdvice)
				}
				return a.Print(cmd, promoteOutput(r))
			}, cli.NoDeadline)
			if f, ok := errors.AsType[*exit.Failure](err); ok && !q.Force && errors.Is(f.Err, rpctypes.ErrTimeoutDueToConnectionLost) {
				f.Hint = silentSourceHint
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&q.Force, "force", false, "do not wait for the followed cluster; changes may be missing")
	return a.Confirm(cmd, cli.About("Promote this cluster, and lose the changes that have not been replicated?").If(&q.Force))
}

const silentSourceHint = `The followed cluster may not be responding. To see whether this one still follows it: kvorum status
Only if it is gone for good, promote without it and lose the changes that have not been replicated: {{program}} follow promote --force`

const stopSourceAdvice = "Redirect the clients to this cluster. If the source runs etcd or kvorum before 0.8, stop it now: " +
	"it still renews leases, so a lock could have a holder in each cluster."

func promoteOutput(r *followpb.PromoteResponse) printer.Output {
	return printer.Output{Message: r, Simple: func(p *printer.Printer) {
		p.Linef("This cluster accepts writes. Its revision is %d.", r.Revision)
		if r.Paused > 0 {
			p.Linef("No cluster accepted writes for %v.", fromMilliseconds(r.Paused))
		}
		if b := r.Before; b.GetCopying() {
			p.Linef("The copy of %s was not complete: keys are missing, or are older than others.", b.Source)
		} else if b != nil {
			if b.Lag > 0 {
				p.Linef("Changes in %s after %s may be missing.", b.Source, time.Now().Add(-fromMilliseconds(b.Lag)).Format(time.DateTime))
			} else {
				p.Linef("Changes in %s may be missing: it is not known since when.", b.Source)
			}
			if b.SourceRevision > b.Revision {
				p.Linef("At least those of revisions %d to %d are missing.", b.Revision+1, b.SourceRevision)
			}
		}
	}}
}

func fromMilliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// FollowStatus is how a cluster follows another one, in the output of status.
type FollowStatus struct {
	Source       string `json:"source"`
	Copying      bool   `json:"copying"`
	LagRevisions int64  `json:"lag_revisions"`
	Lag          int64  `json:"lag_milliseconds"` // -1: unknown
	Error        string `json:"error,omitempty"`
}

// FollowStatusOf returns nil if the cluster follows no other one.
func FollowStatusOf(ctx context.Context, c *clientv3.Client) (*FollowStatus, error) {
	r, err := followpb.NewFollowClient(c.ActiveConnection()).Status(ctx, new(followpb.StatusRequest))
	if status.Code(err) == codes.Unimplemented {
		return nil, nil // the server is etcd
	}
	if err != nil || r.Promoted || (r.Source == "" && r.Error == "") {
		return nil, err
	}
	s := &FollowStatus{
		Source: r.Source, Copying: r.Copying, Error: r.Error,
		LagRevisions: max(0, r.SourceRevision-r.Revision), Lag: -1,
	}
	if r.Lag > 0 {
		s.Lag = r.Lag
	}
	return s, nil
}

func (s *FollowStatus) String() string {
	text := s.Source
	switch {
	case s.Copying:
		text += ", still copying"
	case s.Error == "" && s.Lag >= 0:
		text += fmt.Sprintf(", %d revisions behind", s.LagRevisions)
	}
	if s.Lag >= 0 {
		text += fmt.Sprintf(", had all changes %v ago", fromMilliseconds(s.Lag))
	}
	if s.Error != "" {
		text = strings.TrimPrefix(text+": "+s.Error, ": ") // without a source, the status is unknown
	}
	return text
}
