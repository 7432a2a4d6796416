package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// EventsCommand returns the command events.
func EventsCommand(a *cli.App) *cobra.Command {
	limit := 100
	cmd := &cobra.Command{
		Use:   "events [prefix]",
		Short: "List recent events of the cluster, or changes of the keys with a prefix",
		Long: `List the last 100 events of the cluster, oldest first: changes of the leader, of members, alarms and
authentication. With a prefix, list the last changes of the keys that begin with it, with their
times and users.`,
		Example: `
{{program}} events
{{program}} events /shop/      # who changed or deleted what there?`,
		Args:              cli.AtMost(1),
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				get := s.Getter(ctx)
				if len(args) > 0 {
					return keyEvents(ctx, a, cmd, s.Client, get, args[0], limit)
				}
				var found struct {
					Events []struct {
						Time              time.Time
						Kind, Title, Text string
					}
				}
				raw, err := get("events", nil, &found)
				if err != nil {
					return err
				}
				return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) {
					for i := range found.Events {
						e := found.Events[len(found.Events)-1-i]
						p.Row("%s  %-30s  %s", printer.ShowTime(e.Time), e.Title, e.Text)
					}
				}})
			}, cli.Needs(rights.Read(rights.Prefix(cmp.Or(args...)))), cli.NoDeadline, cli.OnlyShows)
		},
	}
	cmd.Flags().IntVar(&limit, "limit", limit, "maximum number of changes of keys, up to 1000")
	return a.Listing(cmd, hasChanges)
}

// hasChanges reports whether a key with a prefix exists, or was deleted since the last compaction.
func hasChanges(ctx context.Context, s *cli.Session, prefix string) (bool, error) {
	present, err := s.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || present.Count > 0 {
		return err == nil, err
	}
	deleted, _, err := s.Getter(ctx).Deleted(prefix, 1)
	return len(deleted) > 0, err
}

// keyEvents prints the latest changes of the keys with a prefix. It needs to read only the histories of the most
// recently changed keys.
func keyEvents(ctx context.Context, a *cli.App, cmd *cobra.Command, c *clientv3.Client, get apiclient.Getter, prefix string, limit int) error {
	last, more, err := lastChanges(ctx, a, c, get, prefix, limit)
	if err != nil {
		return err
	}
	var all []ChangedKey
	for _, one := range last {
		versions, earlier, err := lastVersions(get, one.Name(), limit)
		if err != nil {
			return err
		}
		more = more || earlier
		all = append(all, versions...)
	}
	more = more || len(all) > limit
	all = newest(all, limit)
	slices.Reverse(all)
	return printChanges(a, cmd, get, all, more)
}
